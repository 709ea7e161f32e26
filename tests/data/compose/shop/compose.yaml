x-common: &common
  image: barque-test/busybox:${SHOP_TAG:-1}
  restart: unless-stopped
  stop_grace_period: 1s

services:
  web:
    <<: *common
    command: sh /app/web.sh
    user: "1000"
    environment:
      GREETING: ${SHOP_GREETING:?set it in .env}
      LITERAL: $$(GREETING) costs 5$$
      SALE: yes
    env_file: web.env
    ports: ["8080:8000"]
    volumes: ["./app:/app:ro"]
    tmpfs: /www
    secrets: [api_key]
    healthcheck:
      test: wget -qO- http://127.0.0.1:8000/
      interval: 1s
    depends_on:
      seed: {condition: service_completed_successfully}
    deploy:
      replicas: 2
      resources:
        limits: {memory: 64m}
    ulimits: {nofile: 1024}

  db:
    <<: *common
    command: httpd -f -p 5000 -h /data
    volumes: ["stock:/data"]

  seed:
    <<: *common
    restart: on-failure
    command: cp /stock.txt /data/
    volumes: ["stock:/data"]
    configs: [{source: stock, target: /stock.txt}]

volumes:
  stock:

secrets:
  api_key: {environment: SHOP_KEY}

configs:
  stock: {content: 7 apples}
