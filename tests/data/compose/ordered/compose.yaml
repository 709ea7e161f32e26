name: shop
x-base: &base
  image: barque-test/busybox:1
  stop_grace_period: 1s
x-server: &server
  <<: *base
  command: sh -c "echo ok >/tmp/index.html; exec httpd -f -p 8080 -h /tmp"

services:
  app:
    <<: *base
    command: sh -c "echo $$(ls /data/state) >/tmp/index.html; exec httpd -f -p 8080 -h /tmp"
    volumes: ["data:/data"]
    networks: [default, back]
    depends_on:
      migrate: {condition: service_completed_successfully}
      shop_db: {condition: service_healthy}

  migrate:
    <<: *base
    command: sh -c "sleep 3; mkdir -p /data/state; touch /data/state/migrated"
    volumes: ["data:/data"]

  shop_db:
    <<: *base
    container_name: box
    command: sh -c "sleep 3; mkdir -p /data/state; touch /data/state/db-up; echo ok >/tmp/index.html; exec httpd -f -p 8080 -h /tmp"
    volumes: ["data:/data"]
    networks: [back]
    healthcheck: {test: "wget -qO- box:8080", interval: 1s, timeout: 3s}

  one:
    <<: *server
    healthcheck: {test: "wget -qO- two:8080", interval: 1s, timeout: 3s}

  two:
    <<: *server
    healthcheck: {test: "wget -qO- one:8080", interval: 1s, timeout: 3s}

  seed:
    <<: *base
    command: sh -c "echo row >>/data/rows"
    volumes: ["data:/data"]

  offline:
    <<: *server
    network_mode: none

networks:
  back: {internal: true}

volumes:
  data:
