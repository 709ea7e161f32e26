# Where the answers to tests/tools/questions/requests.py differ, and why; see all.yaml.

- match: '^(beginning|discovery|openapi): .*(mutatingadmissionpolic|ShardInfo|shardInfo).* \| Kubernetes: "<absent>"$'
  kind: version
  why: New in 1.36.
- match: '^discovery: /apis/(storage|resource)\.k8s\.io/v1 \| /body/resources/(volumeattributesclasses|deviceclasses|resource\w+)/storageVersionHash'
  kind: version
  why: 1.34 still stores these in a beta version. Barque's hashes are those of 1.36.
- match: '^selectors: labels .*(no more than \d+ bytes.*no more than \d+ characters|a valid label key must.*a qualified name must)'
  kind: version
  why: The words of 1.36.
- match: '^openapi: .*\.Status/properties/details/x-kubernetes-list-type'
  kind: version
  why: As in the published schema of 1.36.

- match: '^(beginning|discovery|openapi): [^|]*\| [^|]*(metrics\.k8s\.io|storagemigration\.k8s\.io|v1alpha2)[^|]* \| Barque: .* \| Kubernetes: "<absent>"$'
  kind: promise
  why: >
    Barque serves metrics itself, and two versions that upstream has switched off. Compatibility promise: it does the same as in releases.
- match: '^discovery: /apis(/scheduling\.k8s\.io)? \| /body(/groups/scheduling\.k8s\.io)?/versions \| Barque: .*v1alpha2'
  kind: promise
  why: >
    Barque serves a version that upstream has switched off. Compatibility promise: it does the same as in releases.
- match: '^health: /healthz/shutdown'
  kind: promise
  why: >
    Upstream has this check only under /readyz. Compatibility promise: releases accepted this.
- match: '^paths: HEAD .*\| /status \| Barque: \[(200|404), .* \| Kubernetes: \[405,'
  kind: promise
  why: >
    HEAD is answered wherever GET is. Compatibility promise: releases accepted this.
- match: '^paths: [A-Z]+ \S+ \| /body \| Barque: \{.*"code": 404.* \| Kubernetes: ("404 page not found\\n"|\[\])$'
  kind: promise
  why: >
    An unknown path gets a JSON Status; upstream sends plain text. Compatibility promise: released JSON stays, and the tests of releases read its
    reason.
- match: '^(paths|openapi|headers): .*\| /(form|body/Content-Type) \| Barque: "application/json" \| Kubernetes: "(text/plain; charset=utf-8)?"$'
  kind: promise
  why: >
    The Status of an unknown path and the OpenAPI index are labelled as JSON; upstream labels them as text. Compatibility promise: released JSON
    stays.
- match: '^paths: GET (/healthz/(ping/)?|/openapi/v3/) \| /status \| Barque: \[200'
  kind: promise
  why: >
    A trailing slash is ignored on every path. Compatibility promise: releases accepted this.
- match: '^watches: from 9999999 \| /body \| Barque: .*"code": 410'
  kind: promise
  why: >
    A watch from a future version gets 410 at once. Promise 7: what cannot be served whole gets 410.
- match: '^selectors: labels ''app in \((web)?,,\)'' \| /status \| Barque: \[200'
  kind: promise
  why: >
    Empty values may stand anywhere in a set. Upstream's parser stumbles over two commas at the end only. Compatibility promise: releases accepted
    this.
- match: '^selectors: \S+/(replicasets|ipaddresses) by \S+ \| /status \| Barque: \[200'
  kind: promise
  why: >
    These kinds have selectable fields that upstream refuses. Compatibility promise: releases accepted this.
- match: '^selectors: \S+/pods by status\.podIPs=\S* \| /body'
  kind: promise
  why: >
    Upstream takes this field, and finds it empty in every Pod. Compatibility promise: it does the same as in releases.
- match: '^forms: .* as (application/\*|APPLICATION/JSON|application/json;(as="Table";\S+|AS=Table;\S+)) \| /status \| Barque: \[200'
  kind: promise
  why: >
    Accept is read as HTTP defines it. Compatibility promise: releases accepted this.
- match: '^forms: \w+ of (application/json;x|Application/Merge-Patch\+JSON) \| /status \| .* \| Kubernetes: \[415'
  kind: promise
  why: >
    Of a Content-Type only the type counts, in any case. Compatibility promise: releases accepted this.
- match: '^forms: GET .*,application/json \| /status \| Barque: \[200.*\[406, "you requested Partial|^watches: as application/yaml,application/json \| /status'
  kind: promise
  why: >
    A form that does not fit gives way to the next one that the client names. Compatibility promise: releases accepted this.
- match: '^forms: GET /version as \S+ \| /status \| Barque: \[200'
  kind: promise
  why: >
    The version is JSON, for everybody. Compatibility promise: releases accepted this.
- match: '^forms: GET /api as (application/json,application/json;g=apidiscovery\S+ \||application/json;\S+v=v2beta1\S+ \| /status \| Barque: \[200)'
  kind: promise
  why: >
    Discovery comes in the first form that the client names, and in v2beta1 for clients of 1.26 to 1.29. Compatibility promise: it does the same as in
    releases.
- match: '^bodies: (JSON|YAML) .*Barque: \[400, ".*exceeded max depth.* \| Kubernetes: \[201'
  kind: promise
  why: >
    Nesting has a lower limit than Go's, whose stacks grow. Promise 8: bounded.
- match: '^bodies: YAML ''---\\n---\\n.* \| /status \| Barque: \[201'
  kind: promise
  why: >
    Empty YAML documents are skipped; upstream reads only the first. Compatibility promise: releases accepted this.
- match: '^bodies: YAML .*<<.* \| /(warnings \| Barque: \[\]|body/data/a \| Barque: "c")'
  kind: promise
  why: >
    As YAML defines it, the keys of a map go before those that are merged into it, and are not there twice for that. Compatibility promise: it does
    the same as in releases.
- match: '^bodies: JSON .*"data": \{"a": "1"\}, "data": \{"b": "2"\}.* \| /body/data/a \|'
  kind: promise
  why: >
    Of a field that is there twice the last one counts. Go decodes both into one map. Compatibility promise: it does the same as in releases.
- match: '^bodies: (exact )?quantity (1[eE]3|"(1\.|\+1|01|1e\+3)") \| /body/'
  kind: promise
  why: >
    Quantities are kept in canonical form. Upstream keeps the spelling of some. Compatibility promise: it does the same as in releases.
- match: '^bodies: (exact )?quantity .* \| Barque: "9223372036854775807"'
  kind: promise
  why: >
    Quantities are capped, as their documentation says. Upstream caps only those with a binary suffix. Compatibility promise: it does the same as in
    releases.
- match: '^headers: .*/body/(ETag \| Barque: true|Content-Encoding \| Barque: "gzip")|^headers: /openapi/v3 with .*If-None-Match.* \| Barque: \[304'
  kind: promise
  why: >
    Every document has a tag, and is compressed when it is large. Compatibility promise: it does the same as in releases.
- match: '^bodies: JSON .*"Kind": "Secret".* \| /status \| Barque: \[201'
  kind: promise
  why: >
    Upstream reads `Kind` as `kind`; for Barque it is an unknown field. Compatibility promise: releases accepted this.

- match: '^(paths: POST \S+/bindings?|paths: GET /api/v1/watch|parameters: get \S+|watches: from x|forms: DELETE of \S+protobuf|bodies: PUT .*) \| /status \| Barque: \[4\d\d, .* \| Kubernetes: \[500,'
  kind: upstream-500
  why: The client's fault. Upstream says 500, for want of a Status.

- match: '^beginning: /api/v1/configmaps \| .*/data/requestheader-'
  kind: wording
  why: Barque always has a certificate for extension API servers; Kubernetes is started without.
- match: '^beginning: /api/v1/serviceaccounts \| /body/[a-z-]+/default \|'
  kind: wording
  why: Barque makes the accounts of the first namespaces with them; upstream leaves that to a controller.
- match: '^beginning: .*/leases \| .*/(metadata/annotations|spec/acquireTime) \| .* \| Kubernetes: "<absent>"$'
  kind: promise
  why: Compatibility (released JSON stays). A master's Lease also says its name, its address, and since when it runs.
- match: '^health: .*\| /body/\[\+\](group|shutdown) ok \| Barque: true'
  kind: wording
  why: Each server has its own health checks.
- match: '^headers: /nothing .*X-Content-Type-Options'
  kind: wording
  why: A Status is no text that a browser could take for something else.
- match: '^paths: [A-Z]+ /api/v1/componentstatuses/none \| /warnings \| Barque: \["299'
  kind: wording
  why: That a kind is deprecated is also said to who uses a wrong method.
- match: '^bodies: JSON .*"data": 1, "binaryData": 1.* \| /body/message'
  kind: wording
  why: Of two faults each names another one.
- match: '^parameters: list \?continue=e30 \| /body/message'
  kind: wording
  why: Tokens are each server's own.
- match: '^selectors: \S+/(replicasets|ipaddresses) by \S+ \| /body/message \| Barque: "field label not supported'
  kind: wording
  why: The message is that of kinds with selectable fields.
- match: '^headers: /(metrics|openid/v1/jwks) .*/body/X-Content-Type-Options \| Barque: "nosniff"'
  kind: wording
  why: No text of Barque is left for a browser to guess at.
- match: '^(forms|watches): .*\| /body/message \| Barque: "(only the following media|the body of the request was in an unknown).* \| Kubernetes: "(406: Not Acceptable|415: Unsupported|you requested Partial)'
  kind: wording
  why: Barque always names the media types that it takes. Upstream's router, or a conversion, comes before the handler that would.
- match: '^(bodies|forms): .*\| /body/message \| Barque: "the object provided is unrecognized .* \| Kubernetes: ".*(is unrecognized|cannot unmarshal number 1E400)'
  kind: wording
  why: Each parser has its own words for what it cannot read.
- match: '^bodies: .*\| /body/message \| Barque: "(the (kind|API version|namespace) in the data |.*: metadata must be an object)'
  kind: wording
  why: Barque says what it expected. Upstream names types of Go, and a line of its source.
- match: '^bodies: (int\d\d|number or text) (1e2|9223372036854775808) \| /body/message|^bodies: pod .*of type v1\.RestartPolicy|^bodies: (exact )?quantity "--1" \| /body/message'
  kind: wording
  why: The same refusal, in words that follow from how Go reads.
- match: '^bodies: JSON .*"__internal".* \| /warnings|^selectors: labels ''app\\x00x'' \| /body/message'
  kind: wording
  why: Upstream has an internal version, and ends a word at a zero byte.
- match: '^parameters: \w+ \?\S*fieldManager=\S+ \| /body/details/causes \| Barque: .*invalid character U\+00(00|A0).* \| Kubernetes: .*invalid character U\+00(00|A0)'
  kind: wording
  why: Barque shows a value as JSON does, upstream as Go does.
- match: '^strictness: .*\| /body/details/causes \| Barque: \["patch: Invalid value: .*: (strict decoding error|json: cannot unmarshal).* \| Kubernetes: \["patch: Invalid value'
  kind: wording
  why: Barque shows the patch. Upstream shows the whole patched object, or a map of Go.
- match: '^strictness: Warn PATCH \S+strategic\S+ "é.* \| /warnings \| Barque: \["299'
  kind: wording
  why: Upstream does not quote the name here, and drops the warning for the line break in it.

- match: '^paths: GET \S+/configmaps/%ff \| /body/message \|'
  kind: wording
  why: Upstream escapes a byte that is not UTF-8; Barque replaces it.
- match: '^parameters: list \?limit=(%zz|1;a=b) \| /status \| Barque: \[400'
  kind: promise
  why: Input rule. Upstream silently drops a parameter that it cannot read, and lists without a limit.
- match: '^watches: as \S+PartialObjectMetadataList\S+ \| /status \| Barque: \[406'
  kind: promise
  why: Promise 7. A watch that cannot deliver its events is refused. Upstream begins it, and ends it at the first event.
- match: '^bodies: (JSON|YAML) .*Barque: \[400, ".*(not valid UTF-8|end of hex escape|number out of range|holds 2 YAML documents).* \| Kubernetes: \[201'
  kind: promise
  why: Input rule. Upstream silently replaces invalid text, and skips an unreadable number or a second document.
- match: '^bodies: YAML .*---\\n\['' \| /status \| Barque: \[400'
  kind: promise
  why: Input rule. Upstream silently ignores a malformed second YAML document.
- match: '^bodies: (exact )?quantity "(\.|\+|m|Mi)" \| /status \| Barque: \[400.* \| Kubernetes: \[201'
  kind: promise
  why: Input rule. Upstream silently stores 0 for a quantity without digits.
- match: '^bodies: (micro)?time "9999-12-31\S+ \| /status'
  kind: promise
  why: Compatibility (old and new members work together). Released members decode times with `k8s-openapi`, which ends a day earlier, so they could not read such an object.
- match: '^bodies: (micro)?time "0001-01-01\S+ \| /body/(taints/0/timeAdded|spec/renewTime) \| Barque: "<absent>" \| Kubernetes: null$'
  kind: promise
  why: Read an object without this optional time, patch in the zero time, then PUT what was read. In 0.4.0 the patch changes nothing and the PUT succeeds. Serving null would need a stored change, so the PUT would get 409.
