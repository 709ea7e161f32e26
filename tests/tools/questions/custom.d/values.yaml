# A schema, and the values that are tried under it.
fields:
- [string, a, '', 1, 1.5, true, [], {}, null]
- [integer, 1, 1.0, 1.5, 1.0e+20, 9223372036854775807, 9223372036854775808, '1', true, [1]]
- [number, 1, 1.0, 1.5, 1.0e+21, 1.0e-7, a]
- [boolean, true, 'true', 0]
- [object, {}, {a: 1}, [], a]
- [{type: array, items: string}, [], [a, 1, null], a, {}]
- [{type: integer, format: int32}, 2147483647, 2147483648, -2147483649, 1.5, 1.0, a, true]
- [{type: integer, format: int64}, 1, 1.5, 1.0e+19, a]
- [{type: number, format: float}, 1, 1.5, 1.0e+39, a]
- [{type: number, format: double}, 1, 1.5, true]
- [{type: string, format: date-time}, 1, true, [], {}]
- [{type: string, format: int32}, a, 1]
- [{type: integer, minimum: 1, maximum: 10}, 0, 1, 10, 11, 0.5, a]
- [{type: integer, minimum: 1, maximum: 10, exclusiveMinimum: true, exclusiveMaximum: true}, 1, 2, 10]
- [{type: integer, minimum: 0.5, maximum: 1.5}, 0, 1, 2]
- [{type: integer, maximum: 9007199254740992}, 9007199254740993]
- [{type: integer, format: int32, maximum: 4294967295}, 1]
- [{type: number, minimum: 0.5, maximum: 10000000}, 0, 0.25, 10000001, 10000000.5, 1.0e+30]
- [{type: integer, multipleOf: 5}, 0, -5, 7]
- [{type: integer, multipleOf: 0}, 1]
- [{type: number, multipleOf: 0.1}, 0.3, 0.35, 1]
- [{type: number, multipleOf: -2}, 4, 4.5]
- [{type: string, minLength: 2, maxLength: 3, pattern: '^a'}, '', b, bb, aéé, bbbb]
- [{type: string, maxLength: 1}, aa]
- [{type: string, pattern: '^[\w-.]+\d$'}, a-.1, é1, "a1\n", '<a&b>']
- [{type: string, enum: [a, b]}, a, c, '', 1, null]
- [{type: string, enum: [a], nullable: true}, null]
- [{type: string, enum: [a, null], nullable: true}, null, b]
- [{type: integer, enum: [1, 2]}, 1, 1.0, 3, 1.5]
- [{type: number, enum: [1, 2.5]}, 1.0, 2, 1.5]
- [{type: object, x-preserve-unknown-fields: true, enum: [{a: 1}]}, {a: 1}, {a: 2}]
- [{type: array, items: integer, minItems: 1, maxItems: 1}, [], [1, 2], [a, b]]
- [{type: array, items: {type: string, nullable: true}}, [null]]
- [{type: array, items: {type: string, default: d}}, [null, a]]
- [{type: array, items: {type: array, items: {type: integer, minimum: 1}}}, [[1], [1, 0]]]
- [{type: object, required: [a, b], properties: {a: string, b: {type: string, nullable: true}}}, {}, {a: null, b: null}, {a: a, b: b, c: c}]
- [{type: object, minProperties: 1, maxProperties: 1, required: [a], additionalProperties: integer}, {}, {b: 1}, {a: a, b: b}, {a: null}]
- [{type: object, additionalProperties: {type: object, required: [a], properties: {a: integer}}}, {k.l: {}}, {k: {a: a, b: 1}}]
- [{type: object, additionalProperties: false}, {}, {a: 1}]
- [{type: object, additionalProperties: true}, {a: 1, b: {c: 1}, d: null, e: [{f: 1}]}]
- [{type: object, properties: {a: integer}, additionalProperties: true}, {a: 1, b: 2}]
- [{type: object, default: {}, properties: {a: {type: integer, default: 1}, b: {type: string, nullable: true, default: b}}}, null, {a: null, b: null}, {a: 0}]
- [{x-preserve-unknown-fields: true}, 1, a, null, [null, {a: null}], {a: {b: [1]}}, {}]
- [{type: object, x-preserve-unknown-fields: true, properties: {a: {type: object, properties: {b: integer}}}}, {a: {b: 1, c: 1}, d: {e: 1}}, 1]
- [{x-int-or-string: true}, 1, a, 1.0, 1.5, true, {}, [], null]
- [{x-int-or-string: true, anyOf: [{type: integer}, {type: string}], pattern: '^\d+%$', minimum: 1}, 0, 1%, a, 1.5, true]
- [{type: string, x-int-or-string: true}, 1, a, true]
- [{type: array, items: {x-int-or-string: true}}, [null]]
- [{type: object, properties: {a: integer, b: integer}, oneOf: [{required: [a]}, {required: [b]}]}, {}, {a: 1}, {a: 1, b: 1}]
- [{type: object, properties: {a: integer, b: integer}, anyOf: [{required: [b]}, {properties: {a: {minimum: 2}}}]}, {}, {a: 1}]
- [{type: integer, allOf: [{minimum: 2}, {multipleOf: 2}]}, 1, 3, 4]
- [{type: string, anyOf: [{format: ipv4}, {format: ipv6}]}, a, '::1', 1]
- [{type: string, not: {enum: [a]}}, a, b]
- [{type: string, nullable: true, not: {}}, null]
- [{type: array, x-list-type: set, items: string}, [a, b, a, a, b], []]
- [{type: array, x-list-type: set, items: number}, [1, 1.0], [1.5, 1.5]]
- [{type: array, x-list-type: set, items: {type: object, x-map-type: atomic, properties: {a: integer}}}, [{a: 1}, {a: 1}], [{a: 1}, {a: 2}]]
- - {type: array, x-list-type: map, x-list-map-keys: [a, b], items: {type: object, required: [a], properties: {a: string, b: {type: integer, default: 1}, c: integer}}}
  - [{a: a}, {a: a, b: 2}]
  - [{a: a}, {a: a, b: 1, c: 1}, {a: a}]
  - [{}, {}]
  - [1]
  - [null]
- - {type: object, x-embedded-resource: true, x-preserve-unknown-fields: true}
  - {}
  - {apiVersion: '', kind: ''}
  - {apiVersion: 1, kind: A}
  - {apiVersion: v1, kind: 1}
  - {apiVersion: a/b/c, kind: a b}
  - {apiVersion: v1, kind: A, other: {a: 1}}
  - {apiVersion: v1, kind: A, metadata: 1}
  - {apiVersion: v1, kind: A, metadata: null}
  - {apiVersion: v1, kind: A, metadata: {}}
  - {apiVersion: v1, kind: A, metadata: {labels: 1}}
  - {apiVersion: v1, kind: A, metadata: {name: Any Name, odd: 1, creationTimestamp: null, labels: {}, annotations: {a: b}}}
  - {apiVersion: v1, kind: A, metadata: {name: a/b, generateName: a%, namespace: 'No!', generation: -1, labels: {'no!': a}, finalizers: ['no!'], ownerReferences: [{}]}}
- [{type: object, additionalProperties: {type: object, x-embedded-resource: true, properties: {spec: object}}}, {k: {kind: A}}, {k: {apiVersion: v1, kind: A, spec: {a: 1}, b: 1}}]
- [{type: integer, x-validations: [{rule: self > 1}, {rule: ' self > 2 ', message: ' too small '}]}, 1, 3, 3.0, a]
- [{type: string, minLength: 2, maxLength: 3, x-validations: [{rule: self == 'aa'}]}, b, bb, bbbb]
- [{type: array, items: integer, x-validations: [{rule: 'false'}]}, [1]]
- [{type: boolean, nullable: true, x-validations: [{rule: self}]}, false, null]
- [{type: number, x-validations: [{rule: 'false'}, {rule: 1 / 0 == 1}]}, 1.5]
- [{x-int-or-string: true, x-validations: [{rule: self > 1}]}, 1, a]
- [{type: string, format: duration, x-validations: [{rule: self > duration('1h')}]}, 1m, 1d, 1 hour 1 min, P1D, a]
- [{type: string, format: date-time, x-validations: [{rule: self.getHours() == 3}]}, '2020-01-02T03:04:05Z', '2020-01-02t03:04:05z']
- [{type: string, format: byte, x-validations: [{rule: self.size() == 2}]}, aGk=, +/8=]
- [{type: object, additionalProperties: {type: integer, x-validations: [{rule: self > 1}]}}, {k: 1}]
- [{type: array, maxItems: 9, items: {type: integer, x-validations: [{rule: self > 1, reason: FieldValueDuplicate, message: a}]}}, [2, 1]]
- - type: object
    properties: {a: integer, a.b: integer, m: {type: object, additionalProperties: integer}}
    x-validations:
    - {rule: 'false', message: a, reason: FieldValueRequired, fieldPath: .a}
    - {rule: 'false', message: b, reason: FieldValueForbidden, fieldPath: "['a.b']"}
    - {rule: 'false', message: c, reason: FieldValueDuplicate}
    - {rule: 'false', message: d, fieldPath: .m.k}
    - {rule: 'false', message: e, fieldPath: ".m['k.l']"}
    - {rule: 'false', message: f, fieldPath: .a}
    - {rule: 'false', message: g, messageExpression: "' '"}
    - {rule: 'false', message: h, messageExpression: "'a\\nb'"}
    - {rule: 'false', message: i, messageExpression: string(1 / 0)}
    - {rule: 'false', message: j, messageExpression: string(oldSelf.a)}
    - {rule: 'false', messageExpression: "' k '"}
    - {rule: self.a > 0, message: l, reason: FieldValueForbidden, fieldPath: .a}
    - {rule: oldSelf.hasValue(), message: m, optionalOldSelf: true}
  - {}
  - {a: 0}
- [{type: object, properties: {a: integer}, required: [a], x-validations: [{rule: self.a > 0}]}, {}]

formats:
  bsonobjectid: [507f1f77bcf86cd799439011, 507F1F77BCF86CD799439011, 507f, '']
  uri: ['https://a/b', /a, a, '', '*', 'a:', 'a:b', 'https://a/b c', 'https://a b', 'https://a:b', 'https://a/%zz', '//a', 'https://a#b', '1a://b', 'https://[::1']
  email: [a@b, a@b.c, a, '', 'A <a@b>', '<a@b>', '"a b"@c', a b@c, a@b@c, a.@b, .a@b, a..b@c, é@é, 'a@[127.0.0.1]', 'a@b (c)', ' a@b ', 'a@b,c@d', a@b.]
  hostname: [a, a.b, a.bc, a-b, a-b.cd, ab-c, a.b-c, A.COM, -a, a-, a., .a, a_b, '', '1', 1.2.3.4, é.com, a.c0m, '*.a.com', a+b, a.b.cd, a--b.com]
  ipv4: [1.2.3.4, 01.2.3.4, 1.2.3, 1.2.3.256, '::1', '::ffff:1.2.3.4', '', 1.2.3.4/8]
  ipv6: ['::1', '::', 1.2.3.4, '::ffff:1.2.3.4', 'fe80::1%a', '00001::', '1::2::3', '']
  cidr: [10.0.0.0/8, 10.0.0.1/8, 010.0.0.0/8, 10.0.0.0/08, 10.0.0.0/33, 10.0.0.0, '::/0', '::ffff:1.2.3.4/120', '']
  mac: ['00:11:22:33:44:55', 00-11-22-33-44-55, 0011.2233.4455, '00:11:22:33:44:55:66:77', '001122334455', '0:1:2:3:4:5', '']
  uuid: &uuids [0e9b2f36-0b1e-4d6c-8d1e-0a4f6b6a3b11, 0E9B2F360B1E4D6C8D1E0A4F6B6A3B11, 0e9b2f36-0b1e4d6c8d1e-0a4f6b6a3b11, 0e9b2f36-0b1e-4d6c-0d1e-0a4f6b6a3b11,
    0e9b2f36-0b1e-3d6c-0d1e-0a4f6b6a3b11, 0e9b2f36-0b1e-5d6c-9d1e-0a4f6b6a3b11, 0e9b2f36-0b1e-5d6c-0d1e-0a4f6b6a3b11, a, '']
  uuid3: *uuids
  uuid4: *uuids
  uuid5: *uuids
  isbn: &isbns ['0321751043', 0-321-75104-3, '0321751044', 080442957X, 080442957x, 978-0321751041, 978 0321751042, '']
  isbn10: *isbns
  isbn13: *isbns
  creditcard: ['4111111111111111', 4111-1111-1111-1111, '4111111111111112', '0000000000000000', '378282246310005', 4111x1111x1111x1111, '']
  ssn: [111-11-1111, 111 11 1111, '111111111', 111-111111, '']
  hexcolor: ['#fff', fff, '#FFFFFF', '#ffff', '']
  rgbcolor: ['rgb(0,0,0)', 'rgb( 255 , 1, 2 )', 'rgb(256,0,0)', 'rgb(01,0,0)', 'rgb(+1,0,0)', '']
  byte: [aGk=, aGl=, aGk, '', a!, +/8=, -_8=, "aGk=\n"]
  password: ['', a]
  date: ['2020-02-29', '2021-02-29', '2020-1-2', '20200102', '0000-01-01', '2020-01-02T03:04:05Z', '']
  duration: [1h30m, -1.5s, '0', '1', '', 1d, 1 day, 2 Weeks, 1y, 1h1y, P1D, PT1H, a1sb, 1.5d, '1 ', 1hrs, 1month, 1µs, .s, 1secondary]
  date-time: &times ['2020-01-02T03:04:05Z', '2020-01-02t03:04:05z', '2020-01-02 03:04:05Z', '2020-01-02T03:04:05', '2020-01-02T03:04Z', '2020-01-02T03:04:05.123456789123+01:00',
    '2020-01-02T03:04:05+0100', '2020-01-02T03:04:05+01', '2020-01-02T24:00:00Z', '2020-01-02T23:59:60Z', '2020-01-02T03:04:05,5Z', '2020-01-02T03:04:05+99:99',
    '9999-12-31T23:59:59Z', '2020-02-30T03:04:05Z', '2020-01-02', '20200102T030405Z', '2020-01-02T03:04:05Z[UTC]', '']
  datetime: *times
  k8s-short-name: [a, A, a.b, 1a, '']
  k8s-long-name: [a.b, A, a..b, '']
  ip-v4: [a]
  nonsense: [a]

# A schema, a value that was stored before there was one, and what it is changed to.
changes:
- [{type: string, maxLength: 1}, long, longer, a]
- [integer, a, b]
- [{type: string, enum: [a]}, b, c]
- [{type: object, required: [a], properties: {a: integer, b: integer}}, {b: 1}, {b: 2}]
- [{type: object, properties: {a: {type: integer, minimum: 5}, b: integer}}, {a: 1, b: 1}, {a: 1, b: 2}, {a: 2}]
- [{type: object, x-map-type: atomic, properties: {a: {type: integer, minimum: 5}, b: integer}}, {a: 1, b: 1}, {a: 1, b: 2}]
- [{type: object, maxProperties: 1, additionalProperties: {type: integer, minimum: 5}}, {a: 1, b: 1}, {a: 1}, {a: 1, b: 6}]
- [{type: array, items: {type: integer, minimum: 5}}, [1], [1, 6]]
- [{type: array, x-list-type: set, items: {type: integer, minimum: 5}}, [1], [1, 6]]
- [{type: array, x-list-type: set, items: integer}, [1, 1], [1, 1, 2, 2]]
- [{type: array, x-list-type: set, items: integer}, [1], [1, 1]]
- - {type: array, maxItems: 1, x-list-type: map, x-list-map-keys: [k], items: {type: object, required: [k], properties: {k: string, v: {type: integer, minimum: 5}}}}
  - [{k: a, v: 1}, {k: b, v: 6}]
  - [{k: b, v: 6}, {k: a, v: 1}]
  - [{k: a, v: 1}]
  - [{k: c, v: 1}]
- [{type: object, properties: {a: integer, b: integer}, allOf: [{properties: {a: {minimum: 5}}}]}, {a: 1, b: 1}, {a: 1, b: 2}]
- [{type: object, properties: {a: {type: integer, default: 1}}}, {gone: 1}, {}]
- [{type: object, x-embedded-resource: true, x-preserve-unknown-fields: true}, {a: 1}, {a: 2}]
- [{type: integer, x-validations: [{rule: self > 5}]}, 1, 2]
- [{type: object, properties: {a: integer, b: integer}, x-validations: [{rule: self.a > 5}]}, {b: 1}, {b: 2}]
- [{type: array, maxItems: 5, items: {type: integer, x-validations: [{rule: self > 5}]}}, [1], [1, 6]]
- [{type: integer, x-validations: [{rule: self > oldSelf, messageExpression: "'%d is not above %d'.format([self, oldSelf])"}]}, 1, 0, 2, null]
- [{type: integer, nullable: true, x-validations: [{rule: self == oldSelf}]}, null, 1]
- [{type: integer, nullable: true, x-validations: [{rule: 'oldSelf.orValue(5) == self', optionalOldSelf: true}]}, null, 1, 5]
- [{type: integer, x-validations: [{rule: self == oldSelf}]}, a, 1]
- [{type: object, x-map-type: atomic, properties: {a: integer}, x-validations: [{rule: self == oldSelf}]}, {a: 1}, {a: 2}, {}]
- [{type: object, x-preserve-unknown-fields: true, x-validations: [{rule: self == oldSelf}]}, {a: 1}, {a: 2}, {b: 1}]
- [{type: object, maxProperties: 5, additionalProperties: {type: integer, x-validations: [{rule: self == oldSelf}]}}, {a: 1}, {a: 2, b: 1}]
- [{type: array, maxItems: 5, x-list-type: set, items: integer, x-validations: [{rule: self == oldSelf}]}, [1, 2], [2, 1], [1]]
- - {type: array, maxItems: 5, x-list-type: map, x-list-map-keys: [k], items: {type: object, required: [k], properties: {k: string, v: integer}, x-validations: [{rule: self.v >= oldSelf.v}]}}
  - [{k: a, v: 1}, {k: b, v: 6}]
  - [{k: b, v: 5}, {k: a, v: 2}, {k: c, v: 0}]
