about: A Pod that asks for more than is left on its node gets it when another one goes; more than the whole node has is refused.
nodes: {count: 1, cpu: 2}
show: [pods]
steps:
- apply: {apiVersion: v1, kind: Pod, metadata: {name: other}, spec: {containers: [{name: c, image: 'app:v1', resources: {requests: {cpu: '1'}}}]}}
- apply: {apiVersion: v1, kind: Pod, metadata: {name: web}, spec: {containers: [{name: c, image: 'app:v1', resources: {requests: {cpu: 500m}}}]}}
# A leader that lags must have bound both: an unbound Pod may ask for any size.
- wait: 5m
- patch: {object: pods/web, part: resize, merge: {spec: {containers: [{name: c, image: 'app:v1', resources: {requests: {cpu: 1500m}}}]}}}
- wait: 10s
- read: {object: pods/web, field: /status/conditions/5/reason}
- read: {object: pods/web, field: /status/conditions/5/message}
- read: {object: pods/web, field: /status/containerStatuses/0/allocatedResources}
- delete: {object: pods/other}
- wait: 10s
- read: {object: pods/web, field: /status/conditions/5}
- read: {object: pods/web, field: /status/containerStatuses/0/allocatedResources}
- patch: {object: pods/web, part: resize, merge: {spec: {containers: [{name: c, image: 'app:v1', resources: {requests: {cpu: '3'}}}]}}}
# What was refused takes no room.
- apply: {apiVersion: v1, kind: Pod, metadata: {name: next}, spec: {containers: [{name: c, image: 'app:v1', resources: {requests: {cpu: 500m}}}]}}
- wait: 10s
