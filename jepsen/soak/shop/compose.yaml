# Each deploy writes another index.html, so it builds and ships an image, and runs the migration again.
name: shop
services:
  migrate:
    build: .
    command: [cat, /www/index.html]
  web:
    build: .
    command: [sh, -c, "trap exit TERM; httpd -f -p 80 -h /www & wait"]
    restart: always
    ports: ["8080:80"]
    deploy: {replicas: 2}
    depends_on:
      migrate: {condition: service_completed_successfully}
    healthcheck:
      test: [CMD, wget, -qO-, "http://127.0.0.1/"]
      interval: 5s
