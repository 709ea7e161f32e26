# Where the answers to tests/tools/questions/custom.py differ, and why; see all.yaml.

- match: '^values: \{type: (integer|number), format: (int32|int64|float|double)\} .*Barque: [^|]*(with format|must be of type (int32|int64|float|double))'
  kind: version
  why: 1.36 enforces the formats of numbers.
- match: '^definitions: fields \{[^|]*format: [^|]* \| /warnings \| .*unrecognized format'
  kind: version
  why: 1.36 knows formats by type, and warns of unknown ones for every type.
- match: '^values: format k8s-(short|long)-name \| /status \| Barque: \[422'
  kind: version
  why: 1.34 enforces these formats only as far as 1.33 did.

- match: '^lives: Plain POST \S+ \[\{(kind|apiVersion): null.* \| /status \| Barque: \[201'
  kind: promise
  why: >
    What an object does not say of its kind is taken from the path, as for built-in kinds. Compatibility promise: releases accepted this.
- match: '^lives: Scaled PATCH /a/scale\S* strategic .* \| /status \| Barque: \[200'
  kind: promise
  why: >
    A Scale takes strategic merge patches. Compatibility promise: releases accepted this.
- match: '^lives: Scaled PATCH /a/scale\S* \[\{metadata.* \| /status \| Barque: \[200'
  kind: promise
  why: >
    A patch of a Scale need not set replicas that the object lacks. Compatibility promise: releases accepted this.
- match: '^documents: v[23] \| \S+/scale/patch/patches \| Barque: .*strategic'
  kind: promise
  why: >
    A Scale takes strategic merge patches. Compatibility promise: releases accepted this.
- match: '^(lives: Versioned GET v3|names: not served|documents: resources of v3).* \| Kubernetes: "(text/plain; charset=utf-8|404 page not found\\n)"$'
  kind: promise
  why: >
    An unknown path gets a JSON Status; upstream sends plain text. Compatibility promise: released JSON stays, and the tests of releases read its
    reason.
- match: '^definitions: rules \{rule: true, messageExpression: .a. \+ string\(self\.a\)\} \| /status \| Barque: \[201'
  kind: promise
  why: >
    A number makes a short text; upstream takes it to be of any size. Compatibility promise: releases accepted this.
- match: '^definitions: patterns \^\[\\\\p\{L\}.*\| /status \| Barque: \[422.*(too large|size limit)'
  kind: promise
  why: >
    A pattern must compile into 10 MB. Promise 8: bounded.
- match: '^values: \{type: (integer|number), (minimum: 0\.5, maximum: \S+\} = [02]|multipleOf: 0\.1\} = 1|enum: \[1, 2(\.5)?\]\} = 1\.5) \| /status \| Barque: \[201'
  kind: promise
  why: >
    Upstream cuts a bound, a factor or the value to a whole number before it compares. Compatibility promise: releases accepted this.
- match: '^values: \{type: string, enum: \[a, null\], nullable: true\} = null \| /status \| Barque: \[201'
  kind: promise
  why: >
    Upstream refuses null although it is listed. Compatibility promise: releases accepted this.
- match: '^values: \{type: string, format: (date-time|byte), x-validations.* = (2020-01-02t03:04:05z|\+/8=) \| /status \| Barque: \[201'
  kind: promise
  why: >
    Upstream's rules cannot read all that its formats allow. Compatibility promise: releases accepted this.
- match: '^values: \{type: integer, x-valid.* = 3\.0 \| /status \| Barque: \[201'
  kind: promise
  why: >
    Upstream's rules cannot read `3.0` as an integer. Compatibility promise: releases accepted this.
- match: '^lives: Applied PATCH \S+ apply \[\{spec: \{\}\}\] \| /body/spec/free \| Barque: \{\}'
  kind: promise
  why: >
    A map that somebody still owns stays when its last member goes. Upstream puts a null there, which it refuses where the schema has a type, and
    drops elsewhere. Compatibility promise: it does the same as in releases.

- match: '^lives: Scaled PATCH /a/scale\S* apply .* \| /status \| Barque: \[200.* \| Kubernetes: \[500'
  kind: upstream-500
  why: Upstream cannot apply a Scale to a custom resource.

- match: '^definitions: .* \| /body/details/causes \| .*Kubernetes: .*selectableFields: Invalid value: \\"\\": may only be set when'
  kind: wording
  why: Upstream moves what all versions share out of them, and then misses it.
- match: '^lives: Plain PATCH /a \[\{apiVersion: .* \| /warnings \| Barque: \[\]'
  kind: wording
  why: Both refuse another version. Upstream also warns that its fields are unknown.
- match: '^lives: Scaled GET /a/scale table .* \| /body/(columnDefinitions/\d/description|rows/0/cells/1) '
  kind: wording
  why: All Scales have the same descriptions and cells.
- match: '^(?!.* \| /status \| )(^definitions: .*Invalid value: (\[?\{\\"(ID|Name|Schema)\\":|null: must (have at least one stored|be atomic as item))|^definitions: fields \{type: array, items: \[\]\})'
  kind: wording
  why: Both refuse. Barque speaks of what was sent, upstream of its inner form of it.
- match: '^definitions: versions \{name: \w+\} .*Barque: \[\] \| Kubernetes: \["spec\.version: '
  kind: wording
  why: Upstream says it once more, of a field that v1 does not have.
- match: '^definitions: fields \{type: string, \$schema: a\} .*Barque: [^|]*\$schema'
  kind: wording
  why: Both refuse; Barque says where.
- match: '^values: \{type: number, minimum: 0\.5, maximum: 10000000\} .*Kubernetes: .*equal to 1e\+07'
  kind: wording
  why: Numbers are shown as in JSON.
- match: '^definitions: .*Barque: .*no matching overload.* \| Kubernetes: .*no matching overload.*selfType\d+'
  kind: wording
  why: Upstream makes up a new name for the type of `self` each time.
- match: '^lives: Plain PATCH /a.* \| Barque: \["patch: Invalid value: .* \| Kubernetes: \["patch: Invalid value: '
  kind: wording
  why: Barque shows the patch that is at fault; upstream the whole patched object.
- match: '^values: format ip-v4 \| .*Barque: .*must be of type ipv4'
  kind: wording
  why: A format is called by its usual name.
- match: '^lives: Scaled PATCH /a/status \[\{status: 1\}\] .*Barque: \[\] \| Kubernetes: .*accessor error'
  kind: wording
  why: A status that is no object is refused once, not again for each field of the Scale.
- match: '^lives: Listed .* \| Kubernetes: ("<no value>"|".*\\\\u003cc.*")$'
  kind: wording
  why: Upstream's cells come out of a template.
- match: '^lives: Plain POST \[\{metadata: 1\}\] \| /body/message '
  kind: wording
  why: Metadata that are no object are refused in the same words for all kinds, without the names of Go's types.

- match: '^changes: \{type: object, x-preserve-unknown-fields: true, .*self == oldSelf.* \| /status \| Barque: \[422'
  kind: promise
  why: Compatibility (a released guard stays). `self == oldSelf` keeps preserved unknown fields immutable. Upstream lets them change.
- match: '^values: \{type: (integer|number), (minimum: 0\.5, maximum: \S+\} = [02]|multipleOf: 0\.1\} = 1|enum: \[1, 2(\.5)?\]\} = 1\.5) \| (?!/status \| Barque: \[201)'
  kind: promise
  why: Compatibility (a released guard stays). A schema's bound, factor or enum holds exactly. Upstream truncates to integers, and so stores values that the schema forbids.
- match: '^values: \{type: string, format: date-time\} = \[\] \| /status \| Barque: \[422'
  kind: promise
  why: Compatibility (a released guard stays). A string field never holds a list, which typed readers could not decode.
- match: '^(values: \{type: array, x-list-type: set, items: \{type: object|values: \{type: string, x-int-or-string: true\} = 1|lives: Versioned ).* \| /body/metadata/managedFields \|'
  kind: promise
  why: Apply a custom resource, update it with such a value or through such a version, then apply a changed label as the same manager. 0.4.0 accepts that. Upstream has dropped all managers at the update, and reports a conflict with before-first-apply.
- match: '^lives: Versioned PATCH v2/a\S+ apply .* \| /body/(message|details/causes) \| .* \| Kubernetes: .*before-first-apply'
  kind: wording
  why: A conflict names another manager, because upstream has dropped the earlier ones.
- match: '^values: \{type: array, x-list-type: set, items: number\} = \[1, 1\.0\] \| /status \| Barque: \[422'
  kind: promise
  why: Compatibility (a released guard stays). A set never holds the same number twice, as `1` and `1.0`.
- match: '^definitions: fields .*x-embedded-resource.*/default/metadata/odd '
  kind: promise
  why: Input rule. Upstream silently drops unknown metadata from a definition's default. Barque stores what was sent; objects get the same default from both.
- match: '^definitions: .* \| /status \| Barque: \[201, null\] \| Kubernetes: \[422, \["spec.selectableFields: Invalid value: \\"\\": may only be set when[^"]*"\]\]$'
  kind: promise
  why: Compatibility (accepted requests stay accepted). 0.4.0 accepts versions with the same selectableFields and different schemas. Upstream then looks for a shared schema, and finds none.
