about: A Pod is not advertised while its readiness probe fails, and is not started again for that.
duties: [endpointslice]
nodes: {count: 1}
show: [pods, endpoints]
end: [{object: endpointslices/web-*, field: /endpoints/*/conditions/ready}]
steps:
- apply: {apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}}
- apply: {apiVersion: v1, kind: Pod, metadata: {name: web-0, labels: {app: web}}, spec: {containers: [{name: c, image: 'app:v1', readinessProbe: {tcpSocket: {port: 8080}}}]}}
- wait: 5s
- read: {object: endpointslices/web-*, field: /endpoints/*/conditions/ready}
- patch: {object: pods/web-0, merge: {metadata: {annotations: {simulated.barque.io/ready: 'false'}}}}
- wait: 1m
- read: {object: endpointslices/web-*, field: /endpoints/*/conditions/ready}
- patch: {object: pods/web-0, merge: {metadata: {annotations: {simulated.barque.io/ready: null}}}}
- wait: 5s
- read: {object: endpointslices/web-*, field: /endpoints/*/conditions/ready}
