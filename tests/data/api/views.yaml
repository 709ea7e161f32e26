# Tables, metadata-only answers, discovery, OpenAPI, version, health.
- do: POST /api/v1/namespaces/{ns}/configmaps
  body: {apiVersion: v1, kind: ConfigMap, metadata: {name: view, labels: {l: v}}, data: {a: "1", b: "2"}}
  status: 201
- do: GET /api/v1/namespaces/{ns}/configmaps/view
  headers: {accept: "application/json;as=Table;v=v1;g=meta.k8s.io,application/json"}
  status: 200
  expect:
    kind: Table
    apiVersion: meta.k8s.io/v1
    columnDefinitions: [{name: Name, type: string, format: name}, {name: Data, type: string}, {name: Age, type: string}]
    rows: [{cells: [view, 2, <any>], object: {kind: PartialObjectMetadata, apiVersion: meta.k8s.io/v1, metadata: {name: view}}}]
- do: GET /api/v1/namespaces/{ns}/configmaps?labelSelector=l%3Dv&includeObject=None
  headers: {accept: "application/json;as=Table;v=v1;g=meta.k8s.io"}
  status: 200
  expect: {kind: Table, metadata: {resourceVersion: <any>}, rows: [{cells: [view, 2, <any>]}]}
- do: GET /api/v1/namespaces/{ns}/configmaps/view
  headers: {accept: "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io"}
  status: 200
  expect: {kind: PartialObjectMetadata, apiVersion: meta.k8s.io/v1, metadata: {name: view, labels: {l: v}}, data: <absent>}
- do: GET /api/v1/namespaces/{ns}/configmaps?labelSelector=l%3Dv
  headers: {accept: "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io"}
  status: 200
  expect: {kind: PartialObjectMetadataList, items: [{metadata: {name: view}, data: <absent>}]}
- do: POST /apis/authentication.k8s.io/v1/selfsubjectreviews
  headers: {accept: "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io"}
  body: {apiVersion: authentication.k8s.io/v1, kind: SelfSubjectReview}
  status: 201
  expect: {kind: PartialObjectMetadata, metadata: {creationTimestamp: <any>}, status: <absent>}
- do: GET /api
  status: 200
  expect: {kind: APIVersions, versions: [v1]}
- do: GET /api/v1
  status: 200
  expect: {kind: APIResourceList, groupVersion: v1, resources: <any>}
  contains: ['"name":"pods/log"', '"name":"pods/binding"', '"name":"pods/eviction"', '"shortNames":["cm"]', '"singularName":"configmap"']
- do: GET /apis
  status: 200
  expect: {kind: APIGroupList}
  contains: ['"name":"apps"', '"name":"coordination.k8s.io"', '"name":"events.k8s.io"', '"name":"policy"']
- do: GET /apis/apps
  status: 200
  expect: {kind: APIGroup, name: apps, preferredVersion: {groupVersion: apps/v1, version: v1}}
- do: GET /apis/apps/v1
  status: 200
  contains: ['"name":"deployments/scale"', '"name":"deployments/status"', '"name":"replicasets"']
- why: aggregated discovery
  do: GET /apis
  headers: {accept: "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"}
  status: 200
  expect: {kind: APIGroupDiscoveryList, apiVersion: apidiscovery.k8s.io/v2}
- do: GET /apis
  headers: {accept: "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList"}
  status: 200
  expect: {kind: APIGroupDiscoveryList, apiVersion: apidiscovery.k8s.io/v2beta1}
- do: GET /openapi/v3
  status: 200
  contains: ['"api/v1"', '"apis/apps/v1"', serverRelativeURL]
- do: GET /openapi/v3/apis/apps/v1
  status: 200
  expect: {openapi: "<contains:3.0>"}
  contains: [io.k8s.api.apps.v1.Deployment, x-kubernetes-group-version-kind]
- do: GET /openapi/v3/apis/apps
  status: 200
  contains: [getAppsAPIGroup]
- do: GET /version
  status: 200
  expect: {major: "1", minor: "<contains:36>", gitVersion: "<contains:v1.36>", buildDate: "1970-01-01T00:00:00Z"}
- do: GET /livez
  status: 200
  contains: [ok]
- do: GET /readyz?verbose
  status: 200
  contains: ["[+]", "readyz check passed"]
- do: GET /metrics
  status: 200
  contains: ["# TYPE"]
- do: GET /api/v1/namespaces/{ns}/nonsenses
  status: 404
  expect: {reason: NotFound, message: "the server could not find the requested resource"}
- do: GET /apis/nonsense.example/v1/things
  status: 404
  expect: {reason: NotFound}
- do: PUT /api/v1/namespaces/{ns}/configmaps
  body: {}
  status: 405
  expect: {reason: MethodNotAllowed}
- do: GET /api/v1/namespaces/{ns}/configmaps/view
  headers: {accept: image/png}
  status: 406
  expect: {reason: NotAcceptable}
- do: GET /api/v1/namespaces/{ns}/configmaps/view?includeObject=Everything
  headers: {accept: "application/json;as=Table;v=v1;g=meta.k8s.io"}
  status: 400
  expect: {reason: BadRequest, message: "<contains:must be 'Metadata', 'Object', 'None', or empty>"}
- why: another shape, but which?
  do: GET /api/v1/namespaces/{ns}/configmaps/view
  headers: {accept: "application/json;v=v1;g=meta.k8s.io"}
  status: 406
