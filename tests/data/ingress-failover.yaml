# A web server on each node that keeps connections alive, which busybox httpd does not.
# See tests/tests/operations/ingress_failover.rs.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: main
          image: barque-test/busybox:1
          env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
          command:
            - sh
            - -ec
            - |
              cat >/serve <<'END'
              respond() { printf 'HTTP/1.1 200 OK\r\nContent-Length: %s\r\n\r\n%s' "$1" "$2"; }
              connection=new
              while read -r method path version; do
                while read -r name value && [ -n "$value" ]; do :; done
                bytes=${path##*/}
                case $path in
                  /upload/*) respond "$bytes" "$(head -c "$bytes")" ;;
                  /download/*) respond "$bytes" ''; for second in $(seq "$bytes"); do sleep 1; printf x; done ;;
                  *) body="$NODE $connection"; respond "${#body}" "$body" ;;
                esac
                connection=reused
              done
              END
              exec nc -ll -p 8000 -e sh /serve
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  selector: {app: web}
  ports: [{port: 80, targetPort: 8000}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  rules:
    - host: web.test
      http:
        paths:
          - {path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}
