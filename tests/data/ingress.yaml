# A Pod with two web sites and a WebSocket endpoint, and the ways to them. See tests/tests/ingress.rs.
apiVersion: v1
kind: Pod
metadata: {name: sites, labels: {app: sites}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: main
      image: barque-test/busybox:1
      command:
        - sh
        - -ec
        - |
          mkdir -p /shop/apiary /api/api
          echo shop | tee /shop/index.html /shop/apiary/index.html
          echo api | tee /api/index.html /api/api/index.html
          httpd -p 8001 -h /shop
          httpd -p 8002 -h /api
          cat >/echo <<'END'
          # The opening handshake of RFC 6455; then frames come back as they are.
          while read -r name value && [ -n "$value" ]; do
            [ "$name" != Sec-WebSocket-Key: ] || key=${value%?}
          done
          accept=$(printf %s258EAFA5-E914-47DA-95CA-C5AB0DC85B11 "$key" | sha1sum | head -c 40 | xxd -r -p | base64)
          printf '%s\r\n' 'HTTP/1.1 101 Switching Protocols' 'Upgrade: websocket' 'Connection: Upgrade' "Sec-WebSocket-Accept: $accept" ''
          exec dd bs=1
          END
          exec nc -ll -p 8003 -e sh /echo
---
apiVersion: v1
kind: Service
metadata: {name: sites}
spec:
  selector: {app: sites}
  ports: [{name: shop, port: 80, targetPort: 8001}, {name: socket, port: 8003}]
---
apiVersion: v1
kind: Service
metadata: {name: headless}
spec:
  clusterIP: None
  selector: {app: sites}
  ports: [{port: 8002}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: sites}
spec:
  tls: [{hosts: [shop.test], secretName: shop}]
  rules:
    - host: shop.test
      http:
        paths:
          - {path: /, pathType: Prefix, backend: {service: {name: sites, port: {name: shop}}}}
          - {path: /api, pathType: Prefix, backend: {service: {name: headless, port: {number: 8002}}}}
          - {path: /websocket, pathType: Exact, backend: {service: {name: sites, port: {name: socket}}}}
    - host: "*.api.test"
      http:
        paths:
          - {path: /, pathType: Exact, backend: {service: {name: headless, port: {number: 8002}}}}
