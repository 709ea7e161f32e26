#!/bin/sh
# Runs a test command, then lists by reason what was not run: what tests reported through
# barque-prerequisites, and tests marked #[ignore]. Exits with the command's status.
#
# Usage, from the root of the workspace: not-run.sh COMMAND...
set -eu
BARQUE_NOT_RUN=$(mktemp)
export BARQUE_NOT_RUN
trap 'rm -f "$BARQUE_NOT_RUN"' EXIT

status=0
"$@" || status=$?

# Nextest counts ignored tests, but does not give their reasons.
list_ignored() {
  find benches jepsen src tests -name '*.rs' -exec awk '
    /^ *#\[ignore/ { reason = split($0, parts, "\"") > 1 ? parts[2] : "no reason given" }
    reason && match($0, /fn [a-z0-9_]+/) {
      print "ignored: " reason "\t" FILENAME " " substr($0, RSTART + 3, RLENGTH - 3)
      reason = ""
    }' {} +
}
list_ignored >> "$BARQUE_NOT_RUN"

LC_ALL=C sort -u "$BARQUE_NOT_RUN" | awk -F '\t' '
  NR == 1 { print "\nNot run, or run only in part (see docs/internals/building-and-testing.md):" }
  $1 != reason { reason = $1; print "  " reason }
  { print "    " $2 }'
exit "$status"
