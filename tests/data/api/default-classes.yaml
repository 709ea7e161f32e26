# Who names no class gets the one that is marked as the default.
- do: POST /apis/storage.k8s.io/v1/storageclasses
  body:
    apiVersion: storage.k8s.io/v1
    kind: StorageClass
    metadata: {name: '{ns}', annotations: {storageclass.kubernetes.io/is-default-class: 'true'}}
    provisioner: example.com/none
  status: 201
- do: POST /api/v1/namespaces/{ns}/persistentvolumeclaims?dryRun=All
  retry: true
  body: &claim
    apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  status: 201
  expect: {spec: {storageClassName: '{ns}'}}
- why: the empty name asks for no class
  do: POST /api/v1/namespaces/{ns}/persistentvolumeclaims?dryRun=All
  body:
    apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: data}
    spec: {storageClassName: '', accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  status: 201
  expect: {spec: {storageClassName: ''}}
- do: DELETE /apis/storage.k8s.io/v1/storageclasses/{ns}
  status: 200
- do: POST /api/v1/namespaces/{ns}/persistentvolumeclaims?dryRun=All
  retry: true
  body: *claim
  status: 201
  expect: {spec: {storageClassName: node-local}}

- do: POST /apis/networking.k8s.io/v1/ingressclasses
  body:
    apiVersion: networking.k8s.io/v1
    kind: IngressClass
    metadata: {name: '{ns}', annotations: {ingressclass.kubernetes.io/is-default-class: 'true'}}
    spec: {controller: example.com/none}
  status: 201
- do: POST /apis/networking.k8s.io/v1/namespaces/{ns}/ingresses?dryRun=All
  retry: true
  body: &ingress
    apiVersion: networking.k8s.io/v1
    kind: Ingress
    metadata: {name: gate}
    spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}
  status: 201
  expect: {spec: {ingressClassName: '{ns}'}}
- why: the old annotation names a class, too
  do: POST /apis/networking.k8s.io/v1/namespaces/{ns}/ingresses?dryRun=All
  body:
    apiVersion: networking.k8s.io/v1
    kind: Ingress
    metadata: {name: gate, annotations: {kubernetes.io/ingress.class: other}}
    spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}
  status: 201
  expect: {spec: {ingressClassName: <absent>}}
- do: DELETE /apis/networking.k8s.io/v1/ingressclasses/{ns}
  status: 200
- do: POST /apis/networking.k8s.io/v1/namespaces/{ns}/ingresses?dryRun=All
  retry: true
  body: *ingress
  status: 201
  expect: {spec: {ingressClassName: <absent>}}
