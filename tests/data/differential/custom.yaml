# Where the answers to tests/tools/questions/custom.py differ, and why.

# Versions
- match: '^values: \{type: (integer|number), format: (int32|int64|float|double)\} .*Barque: [^|]*(with format|must be of type (int32|int64|float|double))'
  why: 1.36 enforces the formats of numbers.
- match: '^definitions: fields \{[^|]*format: [^|]* \| /warnings \| .*unrecognized format'
  why: 1.36 knows formats by type, and warns of unknown ones for every type.
- match: '^values: format k8s-(short|long)-name \| /status \| Barque: \[422'
  why: 1.34 enforces these formats only as far as 1.33 did.

# Choices of Barque
- match: '^lives: Plain POST \S+ \[\{(kind|apiVersion): null.* \| /status \| Barque: \[201'
  why: What an object does not say of its kind is taken from the path, as for built-in kinds.
- match: '^lives: Plain PATCH /a \[\{apiVersion: .* \| /status \| Barque: \[400.* \| Kubernetes: \[422'
  why: Another version in a patch is refused like one in a whole object.
- match: '^lives: Scaled PATCH /a/scale\S* (strategic |apply )?\[\{(metadata|spec: \{replicas: (-1|3|5)\})'
  why: A Scale is checked and patched as that of a built-in kind. Upstream cannot apply one to a custom resource.
- match: '^documents: v[23] \| \S+/scale/patch/patches \| Barque: .*strategic'
  why: A Scale takes strategic merge patches.
- match: '^documents: v[23] \| \S+/scale/\w+/x-kubernetes-group-version-kind/\w+ \| Barque: "(autoscaling|Scale|v1)"'
  why: Operations on `scale` name the kind that they take, as those of built-in kinds do.
- match: '^lives: Scaled GET /a/scale table .* \| /body/(columnDefinitions/\d/(description|type)|rows/0/cells/1) '
  why: All Scales have the same table.
- match: '^(lives: Versioned GET v3|names: not served|documents: resources of v3).* \| Kubernetes: "(text/plain; charset=utf-8|404 page not found\\n)"$'
  why: Whatever is not found is told in a Status.
- match: '^lives: (Plain GET /a/(status|scale)|Scaled DELETE /a/status) .* \| /body/(message|details/\w+) '
  why: A subresource or a method that is not there is told as for built-in kinds.
- match: '^definitions: rules \{rule: true, messageExpression: .a. \+ string\(self\.a\)\} \| /status \| Barque: \[201'
  why: A number makes a short text; upstream takes it to be of any size.
- match: '^definitions: patterns \^\[\\\\p\{L\}.*\| /status \| Barque: \[422.*(too large|size limit)'
  why: A pattern must compile into 10 MB.
- match: '^changes: \{type: object, x-preserve-unknown-fields: true, .*self == oldSelf.* \| /status \| Barque: \[422'
  why: Fields that the schema does not know count when objects are compared.
- match: '^definitions: .*Invalid value: (\[?\{\\"(ID|Name|Schema)\\":|null: must (have at least one stored|be atomic as item))|^definitions: fields \{type: array, items: \[\]\}'
  why: Both refuse. Barque speaks of what was sent, upstream of its inner form of it.
- match: '^definitions: versions \{name: \w+\} .*Barque: \[\] \| Kubernetes: \["spec\.version: '
  why: Upstream says it once more, of a field that v1 does not have.
- match: '^definitions: fields \{type: string, \$schema: a\} .*Barque: [^|]*\$schema'
  why: Both refuse; Barque says where.
- match: '^values: \{type: number, minimum: 0\.5, maximum: 10000000\} .*Kubernetes: .*equal to 1e\+07'
  why: Numbers are shown as in JSON.
- match: '^(definitions|operators): .* \| /body/status/conditions \| Barque: "<absent>" \| Kubernetes: null$'
  why: A list that is not there yet is left out. Clients read both alike.
- match: '^lives: .* \| /body/metadata/continue \| Barque: "<absent>" \| Kubernetes: ""$'
  why: Lists of custom resources end like all others, without an empty token.
- match: '^definitions: .*Barque: .*no matching overload.* \| Kubernetes: .*no matching overload.*selfType\d+'
  why: Upstream makes up a new name for the type of `self` each time.
- match: '^lives: Plain PATCH /a.* \| Barque: \["patch: Invalid value: .* \| Kubernetes: \["patch: Invalid value: '
  why: Barque shows the patch that is at fault; upstream the whole patched object.
- match: '^values: format ip-v4 \| .*Barque: .*must be of type ipv4'
  why: A format is called by its usual name.
- match: '^lives: Scaled PATCH /a/status \[\{status: 1\}\] .*Barque: \[\] \| Kubernetes: .*accessor error'
  why: A status that is no object is refused once, not again for each field of the Scale.

# Accidents of upstream
- match: '^values: \{type: (integer|number), (minimum: 0\.5, maximum: \S+\} = [02]|multipleOf: 0\.1\} = 1|enum: \[1, 2(\.5)?\]\} = 1\.5) \|'
  why: Upstream cuts a bound, a factor or the value to a whole number before it compares.
- match: '^values: \{type: string, enum: \[a, null\], nullable: true\} = null \| /status \| Barque: \[201'
  why: Upstream refuses null although it is listed.
- match: '^values: \{type: string, format: date-time\} = \[\] \| /status \| Barque: \[422'
  why: Upstream takes any list for a text with a format.
- match: '^values: \{type: string, format: (date-time|byte), x-validations.* = (2020-01-02t03:04:05z|\+/8=) \| /status \| Barque: \[201'
  why: Upstream's rules cannot read all that its formats allow.
- match: '^(values: \{type: array, x-list-type: set, items: \{type: object|values: \{type: string, x-int-or-string: true\} = 1|lives: Versioned ).* \| /body/metadata/managedFields \|'
  why: Upstream drops all managers when it cannot work out their fields.
- match: '^lives: Versioned PATCH v2/a\S+ apply .* \| Kubernetes: .*before-first-apply'
  why: Upstream has dropped the managers before.
- match: '^definitions: .*Kubernetes: .*selectableFields: Invalid value: \\"\\": may only be set when'
  why: Upstream moves what all versions share out of them, and then misses it.
- match: '^lives: Listed .* \| Kubernetes: ("<no value>"|".*\\\\u003cc.*")$'
  why: Upstream's cells come out of a template.
- match: '^values: \{type: array, x-list-type: set, items: number\} = \[1, 1\.0\] \| /status \| Barque: \[422|^values: \{type: integer, x-valid.* = 3\.0 \| /status \| Barque: \[201'
  why: Upstream takes `1.0` for a whole number in some checks only.
- match: '^definitions: fields .*x-embedded-resource.*/default/metadata/odd '
  why: Upstream's check of a default changes the definition that is stored. Barque stores what was sent; objects get the same from both.

- match: '^lives: Plain POST \[\{metadata: 1\}\] \| /body/message '
  why: Metadata that are no object are refused in the same words for all kinds, without the names of Go's types.
- match: '^lives: Applied PATCH \S+ apply \[\{spec: \{\}\}\] \| /body/spec/free \| Barque: \{\}'
  why: A map that somebody still owns stays when its last member goes. Upstream puts a null there, which it refuses where the schema has a type, and drops elsewhere.
