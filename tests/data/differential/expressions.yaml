# Where the answers to tests/tools/questions/expressions.py differ, and why.

# Versions
- match: '^\w+: [^|]*\.(sort|reverse)\(\) \| /compiled \| .* \| Kubernetes: ".*undeclared reference to .(sort|reverse)'
  kind: version
  why: 1.36 has cel-go's library of lists.
- match: '^formats: .*Barque: .*a valid label key must.* \| Kubernetes: .*a qualified name must'
  kind: version
  why: The words of 1.36.

# Choices of Barque
- match: '^syntax: .* \| /compiled \| Barque: "[^|]*(Syntax error|unable to unescape).* \| Kubernetes: "[^|]*(Syntax error|unsupported syntax|invalid unicode)'
  kind: wording
  why: Both refuse. Barque's parser is not generated, tells the first fault only, and does not guess what was meant.
- match: '^syntax: (!-1|-9223372036854775809|int\{\}) \| /compiled \| Barque: "compilation failed.* \| Kubernetes: "compilation failed'
  kind: wording
  why: Both refuse, at another step.
- match: '^types: self\.\??i\.opt(Flat)?Map\(x, x\) \| /compiled \| Barque: "compilation failed.* \| Kubernetes: "compilation failed'
  kind: wording
  why: Both refuse; upstream tells more of what the macro stands for.
- match: '^types: duration \| /compiled \| Barque: "compilation failed'
  kind: wording
  why: Both refuse the name. Upstream does so later, when it instantiates the program.
- match: '^(types: kubernetes\.\w+|syntax: self\.ints\.existsOne\(x, x == 1\)|quantities: quantity\(.1.\)\.sign\(\)) \| /compiled \| .* \| Kubernetes: "compilation failed'
  kind: promise
  why: Compatibility (accepted requests stay accepted). Barque takes these spellings, too.
- match: '\| /result \| Barque: "''no such overload[^|]* \| Kubernetes: "''no such overload'
  kind: wording
  why: Barque names the function and the types.
- match: '^(fields: self\.(ints|map|o) == dyn\(1\)|addresses: dyn\(ip\(.::1.\)\) == 1) \| /result \| Barque: "\[false\] bool"'
  kind: promise
  why: Compatibility (the same input does the same). Values of different types are unequal, as the language defines it.
- match: '^types: \{(1\.5|null|\[1\]): 1\} \| /result \| Barque: "unsupported key type'
  kind: promise
  why: Compatibility (public Rust items). The released enum `barque_cel::Key` is exhaustive, and has only the key types that the CEL specification allows.
- match: '^lists: \[dyn\(1\), dyn\(.a.\)\]\.isSorted\(\) \|'
  kind: promise
  why: Compatibility (a released guard stays). A rule that requires a sorted list refuses elements that cannot be compared. Upstream drops that error.
- match: '^addresses: cidr\(.::/0.\)\.containsIP\(.a.\) \|'
  kind: wording
  why: Both fail. Upstream loses the reason on its way.
- match: '^optionals: optional\.ofNonZeroValue\(self\.doubles\)'
  kind: promise
  why: Compatibility (the same input does the same). An empty list is a zero value, also when it comes from the object.
- match: '^times: self\.time\.getHours\(.a:b.\) \|'
  kind: wording
  why: Both refuse this zone, in other words.
- match: '^costs: string\(self\.\w+\) (\+ .a.|== self\.text) \| /estimate \| Barque: "1000000 times'
  kind: promise
  why: Compatibility (accepted requests stay accepted). What `string` makes is as short as it can be known to be; upstream takes it to be of any size.
- match: '^strings: .*\.join\(.*Barque: "Forbidden: estimated rule cost[^&]*" \| Kubernetes: "Forbidden: estimated messageExpression cost'
  kind: wording
  why: Both refuse the rule. Upstream refuses its message too, whose size it does not know.
