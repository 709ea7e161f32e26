about: An autoscaler follows the requests to a Service or the jobs in a queue outside, whichever needs more Pods.
duties: [horizontalpodautoscaling]
show: [horizontalpodautoscalers, deployments]
steps:
- measure: {metric: custom.metrics.k8s.io/namespaces/default/services/web/requests, value: '300'}
- measure: {metric: external.metrics.k8s.io/namespaces/default/jobs, value: '10'}
- apply: {apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {replicas: 1,
    selector: {matchLabels: {app: web}}, template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c, image: 'app:v1'}]}}}}
- apply: {apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: web}, spec: {minReplicas: 1, maxReplicas: 8,
    scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web},
    metrics: [{type: Object, object: {describedObject: {apiVersion: v1, kind: Service, name: web}, metric: {name: requests}, target: {type: AverageValue, averageValue: '100'}}},
      {type: External, external: {metric: {name: jobs}, target: {type: AverageValue, averageValue: '10'}}}]}}
- wait: 2m
- measure: {metric: external.metrics.k8s.io/namespaces/default/jobs, value: '50'}
- wait: 2m
- measure: {metric: external.metrics.k8s.io/namespaces/default/jobs, value: '10'}
- wait: 7m
