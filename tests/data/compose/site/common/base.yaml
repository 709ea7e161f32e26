services:
  server:
    build:
      context: ../web
      args: [GREETING]
    restart: always
    stop_grace_period: 1s
    ports: ["8000:8000"]
    labels:
      traefik.http.routers.pages.middlewares: staff-only
