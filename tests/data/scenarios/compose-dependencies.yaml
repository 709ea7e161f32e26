about: A Compose service waits for a healthy database and a completed migration. A failed one blocks it, and later Pods of its template wait for nothing.
duties: [compose-dependencies]
nodes: {count: 1}
show: [pods]
steps:
- apply: {apiVersion: v1, kind: Service, metadata: {name: db, annotations: {barque.dev/workload: deployment/db}}, spec: {clusterIP: None, selector: {app: db}}}
- apply: {apiVersion: v1, kind: Service, metadata: {name: migrate, annotations: {barque.dev/workload: job/migrate-1}}, spec: {clusterIP: None, selector: {app: migrate}}}
- apply: {apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {selector: {matchLabels: {app: web}}, template: {
    metadata: {labels: {app: web}, annotations: {barque.dev/depends-on: 'db=healthy,migrate=completed'}},
    spec: {schedulingGates: [{name: barque.dev/depends-on}], containers: [{name: c, image: 'web:v1'}]}}}}
- apply: {apiVersion: batch/v1, kind: Job, metadata: {name: migrate-1}, spec: {backoffLimit: 0, template: {
    metadata: {annotations: {barque.dev/depends-on: db=started, simulated.barque.io/run-seconds: '2', simulated.barque.io/exit-code: '1'}},
    spec: {schedulingGates: [{name: barque.dev/depends-on}], restartPolicy: Never, containers: [{name: c, image: 'migrate:v1'}]}}}}
- wait: 10s
- apply: {apiVersion: apps/v1, kind: Deployment, metadata: {name: db}, spec: {selector: {matchLabels: {app: db}}, template: {
    metadata: {labels: {app: db}}, spec: {containers: [{name: c, image: 'db:v1'}]}}}}
- wait: 30s
- apply: {apiVersion: batch/v1, kind: Job, metadata: {name: migrate-2}, spec: {template: {
    metadata: {annotations: {simulated.barque.io/run-seconds: '5'}}, spec: {restartPolicy: Never, containers: [{name: c, image: 'migrate:v2'}]}}}}
- patch: {object: services/migrate, merge: {metadata: {annotations: {barque.dev/workload: job/migrate-2}}}}
- wait: 1m
- patch: {object: deployments/db, merge: {spec: {template: {metadata: {annotations: {simulated.barque.io/ready: 'false'}}, spec: {containers: [{name: c, image: 'db:v2', readinessProbe: {tcpSocket: {port: 1}}}]}}}}}
- wait: 10s
- patch: {object: deployments/web, merge: {spec: {replicas: 2}}}
- wait: 30s
