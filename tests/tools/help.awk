# Prints `make help`: the Makefile's `target: ## text` lines, ordered by -v groups='Heading: target target; Heading: ...'.
/^[a-z-]+:.*## / { text[substr($0, 1, index($0, ":") - 1)] = substr($0, index($0, "## ") + 3) }

END {
  count = split(groups, group, /; */)
  for (g = 1; g <= count; g++) {
    split(group[g], part, ": ")
    printf "%s%s:\n", (g > 1 ? "\n" : ""), part[1]
    size = split(part[2], target, " ")
    for (t = 1; t <= size; t++) printf "  %-21s %s\n", target[t], text[target[t]]
  }
}
