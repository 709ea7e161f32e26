# Stories that tests/tools/questions/writes.py plays, by section. A title begins with a kind of kinds.yaml; each story has an
# object name of its own. A step is a verb with options (see `Thing.step`), and perhaps a body:
#
#   create, replace, applyall   the least object of the kind with the body merged into it, by POST, PUT and server-side apply
#   edit                        what the server has with the body merged into it, by PUT
#   apply                       the body with kind and name, by server-side apply
#   json, merge, strategic, applyraw, put, post, delete   the body as it is
#   get, list, postall, deleteall                         the last three of the collection
#
# In bodies, {name}, {ns}, {uid} and {resourceVersion} are those of the object; {other} is another uid.
apply:
  configmap, conflicts:
    - apply @one: {data: {a: "1", b: "1"}, metadata: {labels: {a: "1"}, annotations: {z: "1"}}}
    - apply @two: {data: {a: "1", c: "1"}}
    - merge @three: {data: {d: "1"}}
    - apply @four: {data: {b: "2"}}
    - apply @four: {data: {d: "2"}}
    - apply @four: {data: {a: "2", b: "2", c: "2", d: "2"}, metadata: {labels: {a: "2"}, annotations: {z: "2"}}}
    - apply @three: {data: {d: "2"}}
    - apply @four ?force=true: {data: {a: "2"}}
    - apply @one: {data: {b: "1"}}
    - apply @two
    - apply @four
    - apply @one: {data: {}}
    - apply @one: {data: null}
    - apply @one: {data: {d: null}}
    - apply @one ?force=true: {data: {d: null}}
  configmap, what cannot be applied:
    - applyraw @one: {apiVersion: v1, kind: ConfigMap}
    - applyraw @one: {apiVersion: v1, kind: ConfigMap, metadata: {name: other}}
    - applyraw @one: {apiVersion: v1, kind: ConfigMap, metadata: {name: '{name}', namespace: other}}
    - applyraw @one: {apiVersion: v1, kind: ConfigMap, metadata: {generateName: generated-}}
    - apply @one: {metadata: {uid: '{other}'}}
    - apply @one ?dryRun=All: {metadata: {resourceVersion: "1"}}
    - applyraw @one: {kind: ConfigMap, metadata: {name: '{name}'}}
    - applyraw @one: {apiVersion: v1, metadata: {name: '{name}'}}
    - apply @one: {data: {a: "1"}}
    - applyraw @one ?dryRun=All: {apiVersion: v1, kind: ConfigMap}
    - applyraw @one: {apiVersion: v1, kind: ConfigMap, metadata: {name: other}}
    - applyraw @one: {apiVersion: v1, kind: ConfigMap, metadata: {name: '{name}', namespace: other}}
    - applyraw @one: {kind: ConfigMap, metadata: {name: '{name}'}}
    - applyraw @one: {apiVersion: v1, metadata: {name: '{name}'}}
    - apply @one: {apiVersion: v2}
    - apply @one: {kind: Secret}
    - applyraw @one: "[]"
    - applyraw @one: ""
    - apply
    - apply @one: {metadata: {uid: '{other}'}}
    - apply @one: {metadata: {resourceVersion: "1"}}
    - apply @one: {metadata: {uid: '{uid}', resourceVersion: '{resourceVersion}'}, data: {a: "1"}}
    - apply @one: {metadata: {managedFields: []}, data: {a: "1"}}
    - apply @one: {metadata: {managedFields: [{}]}}
    - apply @one: {metadata: {managedFields: null, creationTimestamp: null}, data: {a: "1"}}
    - apply @one: {metadata: {creationTimestamp: "2020-01-02T03:04:05Z", generation: 4, selfLink: a}, data: {a: "1"}}
    - apply @one: {metadata: {deletionTimestamp: "2020-01-02T03:04:05Z"}}
    - apply @one: {metadata: {finalizers: [x/a, x/a]}}
    - apply @one: {metadata: {finalizers: [null]}}
    - apply @one: {metadata: {ownerReferences: [{name: a}]}}
    - apply @one: {data: {a: 1}}
    - apply @one: {data: [a]}
    - apply @one: {unknown: 1}
    - merge ?force=true: {}
  configmap, empty things:
    - apply @one
    - apply @two: {data: {a: "1"}}
    - apply @one: {metadata: {labels: {}, annotations: null, finalizers: []}, data: {}, immutable: false}
    - apply @two
    - apply @one: {metadata: {labels: {a: ""}}, binaryData: {a: ""}}
    - apply @one
  secret, texts:
    - apply @one: {stringData: {a: "1"}}
    - apply @one: {stringData: {a: "1"}}
    - apply @two: {data: {a: Mg==}}
    - apply @one: {stringData: {b: "1"}}
    - merge @three: {stringData: {a: "3"}}
  deployment, zero values and units:
    - applyall @one: {spec: {paused: false, minReadySeconds: 0, strategy: {}}, status: {}}
    - applyall @one: {spec: {paused: false, minReadySeconds: 0, strategy: {}}, status: {}}
    - apply @two: {spec: {paused: false}}
    - apply @three: {spec: {paused: true}}
    - apply @two: &units {spec: {template: {spec: {containers: [{name: a, resources: {limits: {cpu: 0.5, memory: 1024Mi}}}]}}}}
    - apply @two: *units
    - apply @three: *units
    - apply @three: {spec: {template: {spec: {containers: [{name: a, resources: {limits: {cpu: 500m, memory: 1Gi}}}]}}}}
    - apply @three: {spec: {replicas: null, template: {metadata: {creationTimestamp: null}}}}
    - apply @three: {spec: {replicas: 2.5}}
    - apply @three: {spec: {selector: {matchLabels: {b: c}}}}
    - apply @three: {spec: {template: {spec: {containers: [{name: a, env: [{name: A}, {name: A}]}]}}}}
    - apply @three: {spec: {template: {spec: {containers: [{name: a, ports: [{containerPort: 1}, {containerPort: 1, protocol: TCP}]}]}}}}
    - apply @three: {spec: {template: {spec: {containers: [{name: a, ports: [{name: a}]}]}}}}
    - apply @three: {spec: {template: {spec: {containers: [{image: a}]}}}}
    - apply @three: {spec: {template: {spec: {containers: null}}}}
    - apply @three: {spec: {strategy: {type: Recreate}}}
  deployment, twice the same key:
    - create @maker: {spec: {template: {spec: {containers: [{name: a, image: i, env: [{name: A, value: "1"}, {name: B}, {name: A, value: "2"}]}]}}}}
    - apply @one: {spec: {template: {spec: {containers: [{name: a, env: [{name: C}]}]}}}}
    - apply @one: &single {spec: {template: {spec: {containers: [{name: a, env: [{name: A, value: "1"}]}]}}}}
    - apply @one ?force=true: *single
    - json @two: [{op: add, path: /spec/template/spec/containers/0/env/-, value: {name: A, value: "3"}}]
    - apply @one
  deployment, status and scale:
    - apply /status @one: {status: {replicas: 1}}
    - apply /scale @one: {spec: {replicas: 1}}
    - applyall @one: {spec: {replicas: 2}, status: {replicas: 5}}
    - apply /status @one: {spec: {replicas: 7}, status: {replicas: 1}}
    - apply /status @two: {status: {replicas: 2}}
    - apply /status @two: {metadata: {annotations: {a: "1"}, labels: {a: "1"}}}
    - apply /status @one
    - apply /scale @two: {spec: {replicas: 3}}
    - apply /scale @two: {spec: {replicas: 2}}
    - get
    - apply /scale @two ?force=true: {spec: {replicas: 3}, metadata: {labels: {s: "1"}}}
    - applyall @one: {spec: {replicas: 2}}
    - merge /scale @three: {spec: {replicas: 4}}
    - applyall @one: {spec: {replicas: 2}}
    - apply /scale @two: {spec: {replicas: 3}}
    - apply /scale @two ?force=true: {spec: {replicas: 0}}
    - get
    - apply /scale @two ?force=true: {spec: {replicas: 5}}
    - apply /scale @two
    - get
  deployment, after client-side apply:
    - create @kubectl-client-side-apply:
        metadata:
          labels: {a: "1", b: "1"}
          annotations:
            kubectl.kubernetes.io/last-applied-configuration: >
              {"apiVersion":"apps/v1","kind":"Deployment","metadata":{"name":"{name}","labels":{"a":"1","b":"1"}},"spec":{"replicas":2}}
        spec: {replicas: 2}
    - merge @editor: {metadata: {labels: {b: "2"}}}
    - applyall @other: {spec: {replicas: 3}}
    - applyall @kubectl: {metadata: {labels: {a: "3", b: "3"}}}
    - applyall @kubectl: {metadata: {namespace: '{ns}', labels: {a: "3"}, annotations: {b: "<&>"}}, spec: {replicas: 3}}
    - applyall @kubectl: {metadata: {namespace: '{ns}'}}
    - applyall @kubectl: {metadata: {namespace: '{ns}'}}
    - applyall @kubectl: {metadata: {namespace: '{ns}', annotations: {kubectl.kubernetes.io/last-applied-configuration: "{}"}}}
  configmap, resetting managers:
    - apply @one: {data: {a: "1"}}
    - merge @two: {metadata: {managedFields: null}}
    - edit @two: {metadata: {managedFields: null}, data: {b: "1"}}
    - merge @two: {metadata: {managedFields: []}}
    - apply @one: {data: {a: "1"}}
    - edit @two: {metadata: {managedFields: []}, data: {b: "2"}}
    - apply @one: {data: {a: "1"}}
    - merge @two: {metadata: {managedFields: [{}]}, data: {b: "3"}}
    - merge @two: {data: {b: "4"}}
    - apply @one: {data: {a: "2"}}
    - apply @one ?force=true: {data: {a: "2"}}
    - merge @two: {metadata: {managedFields: [{}, {}]}}
    - strategic @two: {metadata: {managedFields: [{manager: ""}]}}
  configmap, forging managers:
    - create @maker ?dryRun=All: {metadata: {managedFields: [{}]}, data: {a: "1"}}
    - create @maker ?dryRun=All: {metadata: {managedFields: [{manager: bad}]}, data: {a: "1"}}
    - create @maker:
        metadata:
          managedFields:
            - &forged {manager: forged, operation: Apply, apiVersion: v1, time: "2020-01-02T03:04:05Z", fieldsType: FieldsV1, fieldsV1: {f:data: {f:a: {}, f:z: {}}}}
        data: {a: "1"}
    - merge ?dryRun=All: {metadata: {managedFields: [*forged]}}
    - merge ?dryRun=All: {metadata: {managedFields: [*forged, {<<: *forged, fieldsV1: {f:data: {f:b: {}}}}]}}
    - merge ?dryRun=All: {metadata: {managedFields: [{<<: *forged, operation: Other}]}}
    - merge ?dryRun=All: {metadata: {managedFields: [{<<: *forged, apiVersion: ""}]}}
    - merge ?dryRun=All: {metadata: {managedFields: [{<<: *forged, apiVersion: v9}]}}
    - merge ?dryRun=All: {metadata: {managedFields: [{<<: *forged, fieldsType: ""}]}}
    - merge ?dryRun=All: {metadata: {managedFields: [{<<: *forged, fieldsType: FieldsV2}]}}
    - merge ?dryRun=All: {metadata: {managedFields: [{<<: *forged, fieldsV1: {}}]}}
    - merge ?dryRun=All: {metadata: {managedFields: [{<<: *forged, fieldsV1: {a: {}}}]}}
    - merge ?dryRun=All: {metadata: {managedFields: [{<<: *forged, fieldsV1: {x:a: {}, f:data: {}}}]}}
    - merge ?dryRun=All: {metadata: {managedFields: [{<<: *forged, fieldsV1: {f:data: {.: {}}}}]}}
    - merge ?dryRun=All: {metadata: {managedFields: [{<<: *forged, fieldsV1: {f:data: 1}}]}}
    - merge ?dryRun=All: {metadata: {managedFields: [{<<: *forged, manager: ""}]}}
    - merge ?dryRun=All: {metadata: {managedFields: [{<<: *forged, manager: "a\tb"}]}}
    - merge ?dryRun=All: {metadata: {managedFields: [{<<: *forged, subresource: any, time: null}]}}
    - merge @editor: {metadata: {managedFields: [*forged]}, data: {b: "1"}}
    - apply @one: {data: {a: "2", z: "1"}}
    - apply @forged
  configmap, too many managers:
    - create @maker: {data: {a: "1"}}
    - merge @last:
        data: {z: "1"}
        metadata:
          managedFields:
            - &old {manager: a, operation: Update, apiVersion: v1, time: "2020-01-01T00:00:00Z", fieldsType: FieldsV1, fieldsV1: {f:data: {f:a: {}}}}
            - {<<: *old, manager: b, time: "2020-01-03T00:00:00Z", fieldsV1: {f:data: {f:b: {}}}}
            - {<<: *old, manager: c, time: "2020-01-02T00:00:00Z", fieldsV1: {f:data: {f:c: {}}}}
            - {<<: *old, manager: d, time: "2020-01-04T00:00:00Z", fieldsV1: {f:data: {f:d: {}}}}
            - {<<: *old, manager: e, time: "2020-01-05T00:00:00Z"}
            - {<<: *old, manager: f, time: "2020-01-05T00:00:00Z"}
            - {<<: *old, manager: g, time: "2020-01-05T00:00:00Z"}
            - {<<: *old, manager: h, time: "2020-01-05T00:00:00Z"}
            - {<<: *old, manager: i, time: "2020-01-05T00:00:00Z"}
            - {<<: *old, manager: j, time: "2020-01-05T00:00:00Z"}
    - merge @later: {data: {x: "1"}}
  configmap, times of managers:
    - create @maker: {data: {a: "1", b: "1"}}
    - merge: {metadata: {managedFields: [*old, {<<: *old, operation: Apply, fieldsV1: {f:data: {f:b: {}}}}]}}
    - apply @a: {data: {b: "1"}}
    - apply @a: {data: {a: "1", b: "1"}}
    - apply @b: {data: {a: "1"}}
    - merge @a: {data: {b: null}}
    - merge @a: {data: {c: "1"}}
  service, allocations:
    - applyall @one: {spec: {type: NodePort}}
    - applyall @one: {spec: {type: NodePort}}
    - apply @two: {spec: {ports: [{name: udp, port: 80, protocol: UDP}]}}
    - applyall @one
    - applyall @one: {spec: {clusterIP: ""}}
    - applyall @one: {spec: {type: ExternalName, externalName: example.com}}
    - applyall @one: {spec: {type: LoadBalancer}}
    - apply /status @three: {status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}}
    - applyall @one
  pod, what admission adds:
    - applyall @one: {spec: {automountServiceAccountToken: true}}
    - applyall @one: {spec: {automountServiceAccountToken: true}}
    - apply /ephemeralcontainers @two: {spec: {ephemeralContainers: [{name: e, image: i}]}}
    - strategic /ephemeralcontainers @three: {spec: {ephemeralContainers: [{name: f, image: i}]}}
    - apply /status @two: {status: {phase: Running}}
versions:
  oldautoscaler, applied in both:
    - applyall @one: {spec: {targetCPUUtilizationPercentage: 50}}
    - get :autoscaler
    - applyall :autoscaler @two: {spec: {maxReplicas: 4}}
    - apply :autoscaler @two: {spec: {metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 60}}}]}}
    - applyall :autoscaler @one
  autoscaler, updated in both:
    - create @one
    - merge :oldautoscaler @two: {spec: {targetCPUUtilizationPercentage: 50, minReplicas: 2}}
    - apply @three: {spec: {minReplicas: 3}}
    - apply :oldautoscaler @three: {spec: {maxReplicas: 5}}
  event, written in both:
    - applyall @one
    - apply :newevent @two: {note: two}
    - merge :newevent @two: {metadata: {labels: {a: "1"}}}
  newevent, written in both:
    - create @one
    - apply :event @two: {message: two}
    - merge :event @two: {message: two}
update:
  configmap, locks:
    - replace
    - merge: {}
    - create: {data: {a: "1"}}
    - edit
    - replace: {data: {a: "1"}}
    - merge: {}
    - json: []
    - strategic @other: {data: {a: "1"}}
    - edit: {metadata: {labels: {}, finalizers: []}, binaryData: {}}
    - edit: {metadata: {generation: 3, creationTimestamp: "2020-01-02T03:04:05Z", selfLink: a}}
    - edit: {metadata: {resourceVersion: "1"}}
    - edit: {metadata: {resourceVersion: "0"}}
    - edit: {metadata: {resourceVersion: "99999999"}}
    - edit: {metadata: {resourceVersion: "0{resourceVersion}"}}
    - edit: {metadata: {resourceVersion: a}}
    - edit: {metadata: {uid: '{other}'}}
    - edit: {metadata: {uid: '{other}', resourceVersion: "1"}}
    - edit: {metadata: {uid: null}}
    - edit: {metadata: {name: other}}
    - edit: {metadata: {name: null}}
    - edit: {metadata: {namespace: other}}
    - edit: {metadata: {resourceVersion: "1"}, data: {"not valid": a}}
    - create
    - create =fresh: {metadata: {resourceVersion: "1"}}
    - create =fresh ?dryRun=All: {metadata: {resourceVersion: "0"}}
    - create =fresh ?dryRun=All: {metadata: {uid: '{other}', generation: 5, deletionTimestamp: "2020-01-02T03:04:05Z"}}
  lease, created by update:
    - replace: {metadata: {uid: '{other}'}}
    - replace ?dryRun=All: {metadata: {resourceVersion: "1"}}
    - merge: {}
    - replace: {spec: {holderIdentity: a}}
    - replace: {spec: {holderIdentity: b}}
    - merge: {metadata: {resourceVersion: null}}
  service, created by update:
    - replace /status ?dryRun=All
    - replace
    - replace
  deployment, generations:
    - create
    - replace
    - merge: {spec: {replicas: null}}
    - merge: {metadata: {generation: 7}, spec: {replicas: 2}}
    - merge /status: {metadata: {annotations: {a: "1"}, generation: 9}, spec: {replicas: 3}}
    - edit /status: {metadata: {managedFields: [{}]}, status: {replicas: 1}}
    - edit /status: {metadata: {resourceVersion: "1"}}
    - edit /status: {metadata: {uid: '{other}'}}
    - put /status: {metadata: {name: '{name}'}}
    - merge: {spec: {template: {spec: {volumes: [], nodeSelector: {}}}}}
delete:
  configmap, preconditions:
    - delete
    - create
    - delete: {preconditions: {uid: '{other}'}}
    - delete: {preconditions: {uid: ""}}
    - delete: {preconditions: {resourceVersion: "1"}}
    - delete: {preconditions: {resourceVersion: ""}}
    - delete: {propagationPolicy: Other}
    - delete: {propagationPolicy: "", dryRun: [All]}
    - delete: {propagationPolicy: Orphan, orphanDependents: true}
    - delete: {dryRun: [All], gracePeriodSeconds: 1000}
    - delete: {dryRun: [All], orphanDependents: false}
    - delete: {dryRun: [All], orphanDependents: true}
    - delete: {dryRun: [All], ignoreStoreReadErrorWithClusterBreakingPotential: true}
    - delete ?propagationPolicy=Foreground: {dryRun: [All]}
    - delete: {preconditions: {uid: '{uid}', resourceVersion: '{resourceVersion}'}}
  deployment, finalizers:
    - create: {metadata: {finalizers: [x/a, x/b]}}
    - delete: {gracePeriodSeconds: 1000}
    - delete
    - create
    - delete: {orphanDependents: false}
    - delete: {propagationPolicy: Foreground}
    - delete: {propagationPolicy: Orphan}
    - delete
    - delete: {propagationPolicy: Background}
    - merge: {metadata: {finalizers: [x/a, x/b, x/c]}}
    - merge: {metadata: {deletionTimestamp: null, deletionGracePeriodSeconds: null}}
    - merge: {metadata: {deletionGracePeriodSeconds: 1000}}
    - merge: {metadata: {finalizers: [x/b]}, spec: {replicas: 2}}
    - merge /status: {metadata: {finalizers: null}, status: {replicas: 1}}
    - get
  deployment, the last finalizer:
    - applyall @one: {metadata: {finalizers: [x/a]}}
    - delete
    - applyall @one ?dryRun=All
    - applyall @one: {spec: {replicas: 2}}
    - get
  configmap, finalizers of the collector:
    - create: {metadata: {finalizers: [orphan, foregroundDeletion]}}
    - create: {metadata: {finalizers: [orphan, x/a]}}
    - delete ?dryRun=All
    - delete ?dryRun=All&propagationPolicy=Orphan
    - delete ?dryRun=All&propagationPolicy=Foreground
    - merge: {metadata: {finalizers: [foregroundDeletion]}}
    - delete ?dryRun=All
    - delete ?propagationPolicy=Background
    - get
  job, orphans: [create, "delete ?dryRun=All", "delete ?dryRun=All&orphanDependents=false", "delete ?dryRun=All&orphanDependents=true", delete, delete]
  controller, orphans: [create, delete, "delete ?propagationPolicy=Background"]
  pod, unbound: [create, "delete ?dryRun=All", "delete ?dryRun=All&orphanDependents=false", "delete ?gracePeriodSeconds=1000", get]
  pod, unbound with a finalizer:
    - create: {metadata: {finalizers: [x/a]}}
    - delete ?gracePeriodSeconds=1000
    - merge: {metadata: {finalizers: null}}
    - get
  pod, bound:
    - create: {spec: {nodeName: here, terminationGracePeriodSeconds: 5000}}
    - delete ?dryRun=All&gracePeriodSeconds=-5
    - delete ?dryRun=All&gracePeriodSeconds=0
    - delete ?dryRun=All&orphanDependents=false
    - delete
    - delete
    - delete ?gracePeriodSeconds=9000
    - delete ?propagationPolicy=Foreground
    - delete: {gracePeriodSeconds: 3000, preconditions: {uid: '{other}'}}
    - delete ?gracePeriodSeconds=3000
    - merge /status: {status: {phase: Succeeded}}
    - delete ?dryRun=All
    - delete ?dryRun=All&gracePeriodSeconds=2000
    - delete ?gracePeriodSeconds=0
    - get
  pod, bound with a finalizer:
    - create: {metadata: {finalizers: [x/a]}, spec: {nodeName: here}}
    - delete: {gracePeriodSeconds: 4000, propagationPolicy: Foreground}
    - delete ?gracePeriodSeconds=-1
    - delete ?gracePeriodSeconds=0&propagationPolicy=Background
    - delete ?gracePeriodSeconds=1000
    - merge: {metadata: {finalizers: null}}
    - get
  pod, finalized before its time:
    - create: {metadata: {finalizers: [x/a]}, spec: {nodeName: here}}
    - delete ?gracePeriodSeconds=1000
    - merge: {metadata: {finalizers: null}}
    - get
  pod, over:
    - create: {spec: {nodeName: here}}
    - merge /status: {status: {phase: Failed}}
    - delete ?gracePeriodSeconds=1000
  namespace, finalize:
    - create: {spec: {finalizers: [x/a]}}
    - merge ?dryRun=All: {spec: {finalizers: null}}
    - edit /finalize: {metadata: {labels: {a: "1"}}, spec: {finalizers: [x/a, x/b, kubernetes]}, status: {phase: Terminating}}
    - edit /finalize: {spec: {finalizers: [other]}}
    - edit /finalize: {metadata: {resourceVersion: "1"}}
    - merge /finalize: {}
    - get /finalize
    - merge /status: {status: {phase: Terminating}}
    - delete: {preconditions: {uid: '{other}'}}
    - delete: {preconditions: {resourceVersion: "1"}}
    - delete ?dryRun=All&propagationPolicy=Orphan
    - delete
    - delete
    - delete ?propagationPolicy=Foreground
    - create
    - merge /status: {status: {phase: Active}}
    - edit /finalize: {spec: {finalizers: [x/a, x/c]}}
    - edit /finalize: {spec: {finalizers: null}}
    - get
  namespace, held by its metadata:
    - create: {metadata: {finalizers: [x/a]}}
    - delete
    - put /finalize: {metadata: {name: '{name}', finalizers: [x/a]}}
    - delete
    - merge: {metadata: {finalizers: null}}
    - get
  namespace, held by nothing:
    - create
    - edit /finalize: {spec: {finalizers: []}}
    - delete
    - get
    - delete
    - delete =default
    - delete =kube-system
    - delete =kube-public
    - deleteall
  lease, collections:
    - create =all-a: {metadata: {labels: {all: a}}}
    - create =all-b: {metadata: {labels: {all: b}, finalizers: [x/a]}}
    - create =all-c: {metadata: {labels: {all: c}}}
    - create =all-d: {metadata: {labels: {all: d}}}
    - deleteall ?labelSelector=all%3Dnone
    - deleteall ?labelSelector=all&dryRun=All
    - deleteall ?labelSelector=all%3Da: {preconditions: {uid: '{other}'}}
    - deleteall ?labelSelector=all: {propagationPolicy: Other}
    - deleteall ?fieldSelector=metadata.name%3Dall-d&propagationPolicy=Orphan
    - deleteall ?labelSelector=all&limit=1
    - list ?labelSelector=all
    - deleteall ?labelSelector=all
    - list ?labelSelector=all
scale:
  deployment, scaled: &scaled
    - get /scale
    - put /scale: {metadata: {name: '{name}'}}
    - create
    - get /scale
    - edit /scale
    - edit /scale @one: {spec: {replicas: 2}, metadata: {labels: {a: "1"}}, status: {replicas: 9}}
    - edit /scale: {spec: {replicas: -1}}
    - edit /scale: {spec: {replicas: "1"}}
    - edit /scale: {metadata: {resourceVersion: "1"}}
    - edit /scale: {metadata: {uid: '{other}'}}
    - edit /scale: {metadata: {name: other}}
    - edit /scale: {metadata: {labels: {"not valid": a}}}
    - edit /scale ?dryRun=All: {spec: {replicas: 7}}
    - put /scale @two: {metadata: {name: '{name}'}}
    - get
    - json /scale: [{op: replace, path: /spec/replicas, value: 3}]
    - strategic /scale: {spec: {replicas: 4, unknown: 1}}
    - strategic /scale: {spec: {$patch: delete}}
    - merge /scale: {metadata: {uid: '{other}'}}
    - merge /scale: {spec: {replicas: -1}}
    - apply /scale @one ?force=true: {spec: {replicas: 5}}
    - get
  replicaset, scaled: *scaled
  statefulset, scaled: *scaled
  controller, scaled: *scaled
  deployment, stopped and applied again:
    - applyall @one: {spec: {replicas: 2}}
    - merge /scale @two: {spec: {replicas: 0}}
    - get
    - merge /scale @two: {spec: {replicas: 3}}
    - get
    - applyall @one: {spec: {replicas: 2}}
  deployment, selectors:
    - create: {spec: {selector: {matchExpressions: [{key: a, operator: NotIn, values: [z, x]}, {key: b, operator: DoesNotExist}]}}}
    - get /scale
binding:
  pod, bound:
    - post /binding: &binding {metadata: {name: '{name}'}, target: {name: here}}
    - create
    - post /binding: {target: {name: here}}
    - post /binding: {metadata: {name: other}, target: {name: here}}
    - post /binding: {metadata: {name: '{name}', namespace: other}, target: {name: here}}
    - post /binding: {metadata: {name: '{name}'}}
    - post /binding: {metadata: {name: '{name}'}, target: {kind: Pod, name: here}}
    - post /binding: {metadata: {name: '{name}', uid: '{other}'}, target: {name: here}}
    - post /binding: {metadata: {name: '{name}', resourceVersion: "1"}, target: {name: here}}
    - post /binding: {metadata: {name: '{name}'}, target: {name: 1}}
    - post /binding ?dryRun=All: {metadata: {name: '{name}'}, target: {name: here}, unknown: 1}
    - post /binding ?dryRun=All: {metadata: {name: '{name}'}, target: {name: Not valid}}
    - merge /status: {status: {nominatedNodeName: m, conditions: [{type: PodScheduled, status: "False", reason: Unschedulable}]}}
    - post /binding: {metadata: {name: '{name}', uid: '{uid}', labels: {a: "1"}, annotations: {a: "1"}}, target: {name: here}}
    - get
    - post /binding: *binding
    - get /binding
  pod, gated and going:
    - create: {metadata: {finalizers: [x/a]}, spec: {schedulingGates: [{name: a}]}}
    - post /binding: *binding
    - delete
    - post /binding: *binding
  pod, through the collection:
    - postall :binding: *binding
    - create
    - postall :binding: {target: {name: here}}
    - postall :binding: *binding
    - get
eviction:
  pod, without a budget:
    - post /eviction: &eviction {apiVersion: policy/v1, kind: Eviction, metadata: {name: '{name}'}}
    - create: {spec: {nodeName: here}}
    - post /eviction ?dryRun=All: {apiVersion: policy/v1, kind: Eviction}
    - post /eviction ?dryRun=All: {metadata: {name: '{name}'}}
    - post /eviction ?dryRun=All: {<<: *eviction, apiVersion: policy/v1beta1}
    - post /eviction ?dryRun=All: {<<: *eviction, unknown: 1}
    - post /eviction: {<<: *eviction, metadata: {name: other}}
    - post /eviction: {<<: *eviction, deleteOptions: {preconditions: {uid: '{other}', resourceVersion: '{resourceVersion}'}}}
    - post /eviction ?dryRun=All: {<<: *eviction, deleteOptions: {propagationPolicy: Other}}
    - post /eviction: {<<: *eviction, deleteOptions: {dryRun: [All]}}
    - post /eviction: {<<: *eviction, deleteOptions: {preconditions: {resourceVersion: "1"}}}
    - get
    - post /eviction: {<<: *eviction, deleteOptions: {gracePeriodSeconds: 2000}}
    - get
    - post /eviction: {<<: *eviction, deleteOptions: {gracePeriodSeconds: 0}}
    - get
  pod, under a budget:
    - create: &covered {metadata: {labels: {under: '{name}'}}, spec: {nodeName: here}}
    - create :budget
    - post /eviction ?dryRun=All: *eviction
    - merge /status: &ready {status: {phase: Running, conditions: [{type: Ready, status: "True"}]}}
    - post /eviction: *eviction
    - merge /status :budget: {status: {observedGeneration: 1, currentHealthy: 1, desiredHealthy: 1}}
    - post /eviction: *eviction
    - merge /status :budget: {status: {currentHealthy: 2, disruptionsAllowed: 1}}
    - post /eviction ?dryRun=All: *eviction
    - get :budget
    - post /eviction: *eviction
    - get :budget
    - get
    - post /eviction: *eviction
  pod, not ready:
    - create: *covered
    - create :budget
    - merge /status: {status: {phase: Running}}
    - merge /status :budget: {status: {observedGeneration: 1, currentHealthy: 0, desiredHealthy: 1}}
    - post /eviction ?dryRun=All: *eviction
    - merge /status :budget: {status: {currentHealthy: 0, desiredHealthy: 0}}
    - post /eviction ?dryRun=All: *eviction
    - merge /status :budget: {status: {currentHealthy: 1, desiredHealthy: 1}}
    - post /eviction ?dryRun=All: *eviction
    - merge /status :budget:
        status:
          currentHealthy: 0
          conditions: [{type: DisruptionAllowed, status: "False", reason: SyncFailed, message: broken, lastTransitionTime: "2020-01-02T03:04:05Z"}]
    - post /eviction ?dryRun=All: *eviction
    - merge :budget: {spec: {unhealthyPodEvictionPolicy: AlwaysAllow}}
    - post /eviction ?dryRun=All: *eviction
  pod, under two budgets:
    - create: *covered
    - merge /status: *ready
    - create :budget
    - create :budget =all: {spec: {selector: {matchLabels: null}}}
    - post /eviction: *eviction
    - delete :budget
    - post /eviction: *eviction
    - delete :budget =all
token:
  account, requested:
    - post /token: {}
    - create
    - post /token: {}
    - post /token ?dryRun=All: {}
    - post /token: {metadata: {name: other}}
    - post /token: {metadata: {namespace: other}}
    - post /token: {metadata: {uid: '{other}'}}
    - post /token: {metadata: {labels: {a: "1"}}, unknown: 1, status: {token: a}}
    - post /token: {spec: {audiences: [a, b], expirationSeconds: 600}}
    - post /token: {spec: {audiences: [""]}}
    - post /token: {spec: {expirationSeconds: 599}}
    - post /token: {spec: {expirationSeconds: 3607}}
    - post /token: {spec: {expirationSeconds: 4294967297}}
    - post /token: {spec: {boundObjectRef: {}}}
    - post /token: {spec: {boundObjectRef: {apiVersion: v1, kind: ConfigMap, name: a}}}
    - post /token: &pod {spec: {boundObjectRef: {apiVersion: v1, kind: Pod, name: '{name}'}}}
    - create :pod
    - post /token: *pod
    - delete :pod
    - create :pod: {spec: {serviceAccountName: '{name}', nodeName: '{name}'}}
    - post /token: *pod
    - post /token: {spec: {expirationSeconds: 3607, boundObjectRef: {apiVersion: v1, kind: Pod, name: '{name}'}}}
    - post /token: {spec: {boundObjectRef: {apiVersion: v1, kind: Pod, name: '{name}', uid: '{other}'}}}
    - post /token: {spec: {boundObjectRef: {kind: Pod, name: '{name}'}}}
    - post /token: &node {spec: {boundObjectRef: {apiVersion: v1, kind: Node, name: '{name}'}}}
    - create :node
    - post /token: *node
    - create :secret
    - post /token: {spec: {boundObjectRef: {apiVersion: v1, kind: Secret, name: '{name}'}}}
    - get /token
approval:
  request, approved:
    - create: {status: {conditions: [&approved {type: Approved, status: "True", reason: Good}]}}
    - merge: {status: {conditions: [*approved]}, spec: {usages: [server auth]}}
    - merge /status: {status: {conditions: [*approved]}}
    - merge /approval: {status: {conditions: [{type: Approved}]}}
    - merge /approval: {status: {conditions: [{type: Approved, status: "False"}]}}
    - merge /approval: {status: {conditions: [*approved, *approved]}}
    - merge /approval: {status: {conditions: [*approved, &denied {type: Denied, status: "True"}]}}
    - edit /approval: {metadata: {labels: {a: "1"}}, spec: {usages: [server auth]}, status: {conditions: [*approved], certificate: YQ==}}
    - edit /approval
    - merge /approval: {status: {conditions: null}}
    - merge /approval: {status: {conditions: [*denied]}}
    - merge /status: {status: {conditions: [{type: Failed, status: "True"}]}}
    - merge /status: {status: {conditions: null}}
    - merge /status: {status: {certificate: YQ==}}
  request, applied:
    - apply /approval @one: {status: {conditions: [*denied]}}
    - create
    - apply /approval @one: {status: {conditions: [*denied]}}
    - apply /approval @one
    - apply /approval @two: {status: {conditions: [{type: Denied, status: "True", reason: Bad}]}}
