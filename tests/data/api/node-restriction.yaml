# A node changes itself, and not in ways that would draw Pods to it.
- do: POST /api/v1/nodes
  headers: &node {impersonate-user: 'system:node:own-{rand}'}
  body: {apiVersion: v1, kind: Node, metadata: {name: 'other-{rand}'}}
  status: 403
  expect:
    reason: Forbidden
    message: 'nodes "other-{rand}" is forbidden: node "own-{rand}" is not allowed to modify node "other-{rand}"'
- do: POST /api/v1/nodes
  headers: *node
  body: {apiVersion: v1, kind: Node, metadata: {name: 'own-{rand}', labels: {node-restriction.kubernetes.io/trusted: 'yes'}}}
  status: 403
  expect: {message: '<contains:is not allowed to set the following labels: node-restriction.kubernetes.io/trusted>'}
- do: POST /api/v1/nodes
  headers: *node
  body: {apiVersion: v1, kind: Node, metadata: {name: 'own-{rand}'}, spec: {unschedulable: true}}
  status: 201
- do: PATCH /api/v1/nodes/own-{rand}
  headers: *node
  type: application/merge-patch+json
  body: {metadata: {labels: {topology.kubernetes.io/zone: a, example.com/rack: b}}}
  status: 200
  expect: {metadata: {labels: {topology.kubernetes.io/zone: a, example.com/rack: b}}}
- do: PATCH /api/v1/nodes/own-{rand}
  headers: *node
  type: application/merge-patch+json
  body: {metadata: {labels: {node-role.kubernetes.io/control-plane: 'yes'}}}
  status: 403
  expect: {message: 'nodes "own-{rand}" is forbidden: is not allowed to modify labels: node-role.kubernetes.io/control-plane'}
- do: PATCH /api/v1/nodes/own-{rand}
  headers: *node
  type: application/merge-patch+json
  body: {spec: {taints: [{key: mine, effect: NoSchedule}]}}
  status: 403
  expect: {message: 'nodes "own-{rand}" is forbidden: node "own-{rand}" is not allowed to modify taints'}
- do: DELETE /api/v1/nodes/own-{rand}
  status: 200

# The Pods of others are none of its business.
- do: POST /api/v1/namespaces/{ns}/pods
  headers: *node
  body: &pod
    apiVersion: v1
    kind: Pod
    metadata: {name: web}
    spec: {schedulerName: nobody, containers: [{name: c, image: i}]}
  status: 403
  expect: {message: '<contains:node "own-{rand}" can only create mirror pods>'}
- do: POST /api/v1/namespaces/{ns}/pods
  body: *pod
  status: 201
- do: PATCH /api/v1/namespaces/{ns}/pods/web/status
  headers: *node
  type: application/merge-patch+json
  body: {status: {message: mine}}
  status: 403
  expect: {message: '<contains:can only update pod status for pods with spec.nodeName set to itself>'}
- do: DELETE /api/v1/namespaces/{ns}/pods/web
  headers: *node
  status: 403
  expect: {message: '<contains:can only delete pods with spec.nodeName set to itself>'}
