services:
  api:
    image: barque-test/busybox:1
    command: httpd -f -p 9000 -h /www
    restart: always
    expose: [9000]
    volumes: ["./www:/www:ro"]
    labels:
      # As an Ingress without a priority, so short a path would lose to the other service's `/`.
      traefik.http.routers.version.rule: Host(`site.test`) && Path(`${VERSION_PATH}`)
      traefik.http.routers.version.tls: "false"
      traefik.http.routers.secure.rule: Host(`secure.test`)
      traefik.http.routers.secure.tls.certresolver: letsencrypt
