about: A profile that likes nodes half full gives a Pod to neither the emptiest nor the fullest one, and the next to the emptiest.
scheduler:
  apiVersion: kubescheduler.config.k8s.io/v1
  kind: KubeSchedulerConfiguration
  profiles:
  - schedulerName: default-scheduler
    plugins: {score: {disabled: [{name: '*'}], enabled: [{name: NodeResourcesFit, weight: 1}]}}
    pluginConfig:
    - name: NodeResourcesFit
      args: {scoringStrategy: {type: RequestedToCapacityRatio, resources: [{name: cpu, weight: 1}],
        requestedToCapacityRatio: {shape: [{utilization: 0, score: 0}, {utilization: 50, score: 10}, {utilization: 100, score: 0}]}}}
show: [pods]
steps:
- apply: {apiVersion: v1, kind: Pod, metadata: {name: small}, spec: {nodeName: node-1, containers: [{name: c, image: 'app:v1', resources: {requests: {cpu: 1000m}}}]}}
- apply: {apiVersion: v1, kind: Pod, metadata: {name: large}, spec: {nodeName: node-2, containers: [{name: c, image: 'app:v1', resources: {requests: {cpu: 2500m}}}]}}
- wait: 3s
- apply: {apiVersion: v1, kind: Pod, metadata: {name: first}, spec: {containers: [{name: c, image: 'app:v1', resources: {requests: {cpu: 1000m}}}]}}
- wait: 3s
- apply: {apiVersion: v1, kind: Pod, metadata: {name: second}, spec: {containers: [{name: c, image: 'app:v1', resources: {requests: {cpu: 1250m}}}]}}
- wait: 3s
