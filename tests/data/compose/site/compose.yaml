name: site
include:
  - {path: api/compose.yaml, env_file: api/api.env}
services:
  web:
    extends: {file: common/base.yaml, service: server}
    ports: !reset []
    labels: !override
      - traefik.http.routers.pages.rule=Host(`site.test`)
      - traefik.http.services.pages.loadbalancer.server.port=8000
