FROM barque-test/busybox:1
COPY index.html /www/index.html
