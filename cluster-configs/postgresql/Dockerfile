# PostgreSQL and Patroni from Debian's packages, for both manifests here. See docs/applications/postgresql.md.
# The tutorial's application uses psycopg2, and Patroni's backup command uses curl.
FROM debian:trixie-slim
# The user's ID is fixed, because it owns the files on the volumes.
RUN groupadd --gid 999 postgres && \
    useradd --uid 999 --gid 999 --home-dir /var/lib/postgresql --shell /bin/bash postgres && \
    mkdir -p /etc/postgresql-common/createcluster.d && \
    echo 'create_main_cluster = false' >/etc/postgresql-common/createcluster.d/container.conf && \
    apt-get update && \
    DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends \
      postgresql-17 patroni python3-psycopg2 curl ca-certificates && \
    rm -rf /var/lib/apt/lists/* /etc/ssl/private/ssl-cert-snakeoil.key
ENV PATH=/usr/lib/postgresql/17/bin:/usr/bin:/usr/sbin LANG=C.UTF-8
USER 999:999
# On SIGTERM, PostgreSQL would wait for all clients to disconnect.
STOPSIGNAL SIGINT
CMD ["postgres"]
