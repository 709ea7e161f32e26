"""Says how a master's work splits into TLS, HTTP, decode, admission, Raft, apply and encode.

    perf record --call-graph dwarf -F 499 -p PID -- sleep 10
    perf script --no-inline | python3 benches/split.py [REQUESTS]

Sums what perf has sampled: instructions with `-e instructions`, otherwise cycles or,
in most virtual machines, nanoseconds. It prints Markdown; with the number of
requests that were served meanwhile, also the amount for each.

A sample belongs to the kernel if it was taken there, otherwise to the innermost
frame of its stack that PARTS knows: a copy or a lookup is paid by whoever asked for
it. If there is none, LIBRARIES guesses. Samples without stacks (no `--call-graph`)
work too, but leave much to `other`.

Admission is all that decides about a request: authentication, authorization,
fairness, defaults, patches, managed fields, plugins, validation. TLS and HTTP
include what masters say to each other.
"""

import collections
import re
import sys
from collections.abc import Iterable, Iterator

# The first that matches a symbol counts.
PARTS = {
    "allocator": r"_rjem_|__rust_(de|re)?alloc|^(_int_|__libc_|__GI___libc_)?(malloc|calloc|realloc|c?free)\b|^operator (new|delete)",
    "TLS": r"rustls::",
    "Raft": r"openraft::|barque_raft::(?!state::|vault::)|barque_store::codec::|barque_proto::|tonic::|prost::",
    "apply": r"barque_raft::state::|barque_store::replica::",
    "decode": r"serde_json::(de|read)::|barque_model::schema::(decode|strict)::|barque_api::yaml::read::|protobuf::decode::|Record::(object|typed)",
    "encode": r"serde_json::ser::|barque_model::json::|barque_api::yaml::emit::|protobuf::encode::|Draft::encode|http::(present|list)::",
    "admission": r"barque_pipeline::(admission|auth|pipeline|request|shape)::|barque_cel::"
    r"|barque_apiserver::(fairness|http::access)::"
    r"|barque_api::(kinds|managed|patch|validation)::|barque_model::schema::",
    "HTTP": r"barque_apiserver::http::|\b(hyper|hyper_util|h2|httparse|axum)::|^<?http::",
}
# They serve several parts, but mostly these.
LIBRARIES = {
    "TLS": r"aws_lc|aes_?(ni_)?gcm|chacha20",
    "Raft": r"rocksdb|bincode::|lz4|crc32c",
    "apply": r"rpds::",
}
# "COMMAND PID TIME: PERIOD EVENT:", then a frame on the same line or a stack on the next ones.
SAMPLE = re.compile(r" \d+\.\d+: +(\d+) \S+:(.*)")
# "ADDRESS SYMBOL+OFFSET (FILE)"
FRAME = re.compile(r"\s*([0-9a-f]+) (.*) \(.*\)")


def samples(lines: Iterable[str]) -> Iterator[tuple[int, list[tuple[str, str]]]]:
    """The weight of each sample, and its addresses and symbols from the inside out."""
    weight, stack = 0, []
    for line in lines:
        if sample := SAMPLE.search(line):
            if weight:
                yield weight, stack
            weight, stack, line = int(sample[1]), [], sample[2]
        if frame := FRAME.match(line):
            stack.append((frame[1], frame[2]))
    if weight:
        yield weight, stack


def part(stack: list[tuple[str, str]]) -> str:
    """To what a sample belongs."""
    if stack and re.fullmatch("ffff.{12}", stack[0][0]):
        return "kernel"
    for patterns in PARTS, LIBRARIES:
        for _, symbol in stack:
            for name, pattern in patterns.items():
                if re.search(pattern, symbol):
                    return name
    return "other"


def main() -> None:
    requests = int(sys.argv[1]) if len(sys.argv) > 1 else None
    sums = collections.Counter()
    for weight, stack in samples(sys.stdin):
        sums[part(stack)] += weight
    total = sum(sums.values())
    if not total:
        sys.exit("no samples: the input is what `perf script` prints, with its usual fields")
    print(f"| part | share | {'for each request' if requests else 'sum'} |\n|---|--:|--:|")
    for name, amount in [*sums.most_common(), ("all", total)]:
        print(f"| {name} | {100 * amount / total:.1f} % | {amount // (requests or 1):,} |")


if __name__ == "__main__":
    main()
