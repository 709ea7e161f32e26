# Prints the `target: ## text` lines of makefiles, under their `##@ Heading` lines.
/^##@ / { printf "%s%s:\n", (headings++ ? "\n" : ""), substr($0, 5) }
/^[a-z0-9-]+:.*## / { printf "  %-21s %s\n", substr($0, 1, index($0, ":") - 1), substr($0, index($0, "## ") + 3) }
