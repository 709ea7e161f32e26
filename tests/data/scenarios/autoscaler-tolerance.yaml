about: An autoscaler lets a metric be a tenth from its target, or as far as it is told for each direction.
duties: [horizontalpodautoscaling]
show: [horizontalpodautoscalers, deployments]
steps:
- measure: {metric: external.metrics.k8s.io/namespaces/default/jobs, value: '40'}
- apply: {apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {replicas: 4,
    selector: {matchLabels: {app: web}}, template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c, image: 'app:v1'}]}}}}
- wait: 5s
- apply: {apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: web}, spec: {minReplicas: 1, maxReplicas: 8,
    scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web},
    metrics: [{type: External, external: {metric: {name: jobs}, target: {type: AverageValue, averageValue: '10'}}}],
    behavior: {scaleDown: {stabilizationWindowSeconds: 0, tolerance: 300m}}}}
- wait: 1m
- measure: {metric: external.metrics.k8s.io/namespaces/default/jobs, value: '43'}
- wait: 1m
- patch: {object: horizontalpodautoscalers/web, merge: {spec: {behavior: {scaleUp: {tolerance: 50m}}}}}
- wait: 1m
- measure: {metric: external.metrics.k8s.io/namespaces/default/jobs, value: '38'}
- wait: 1m
- measure: {metric: external.metrics.k8s.io/namespaces/default/jobs, value: '20'}
- wait: 1m
