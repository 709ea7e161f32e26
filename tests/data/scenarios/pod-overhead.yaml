about: What the runtime of a Pod takes counts besides its requests; of two that would fit on four processors without it, one waits.
nodes: {count: 1}
show: [pods]
end: [{object: pods/second, field: /spec/overhead}]
steps:
- apply: {apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: heavy}, handler: runc, overhead: {podFixed: {cpu: '1'}}}
- apply: {apiVersion: v1, kind: Pod, metadata: {name: first}, spec: {runtimeClassName: heavy, containers: [{name: c, image: 'app:v1', resources: {requests: {cpu: 1250m}}}]}}
- wait: 5s
- apply: {apiVersion: v1, kind: Pod, metadata: {name: second}, spec: {runtimeClassName: heavy, containers: [{name: c, image: 'app:v1', resources: {requests: {cpu: 1250m}}}]}}
- wait: 5s
- read: {object: pods/second, field: /spec/overhead}
- apply: {apiVersion: v1, kind: Pod, metadata: {name: third}, spec: {containers: [{name: c, image: 'app:v1', resources: {requests: {cpu: 1250m}}}]}}
- wait: 5s
