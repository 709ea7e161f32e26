# What builds or regenerates the manual.

# What builds the manual: conda-forge's mdBook, or a program of yours.
MDBOOK_VERSION := 0.5.2
MDBOOK_PREFIX := $(HOME)/.cache/barque/mdbook-$(MDBOOK_VERSION)
MDBOOK ?= $(MDBOOK_PREFIX)/bin/mdbook
BOOK ?= $(HOME)/.cache/barque/book
SCREENSHOTS := $(HOME)/.cache/barque/screenshots

screenshots: PROFILE := ci

##@ The manual
.PHONY: book cli-docs screenshots

book: ## Build the manual as a website with search, and check its links (BOOK=dir)
	@$(call need,python3)
	$(call conda,$(MDBOOK),mdbook=$(MDBOOK_VERSION),$(MDBOOK_PREFIX),mdBook $(MDBOOK_VERSION): MDBOOK=PROGRAM)
	@python3 -B tests/tools/book.py $(MDBOOK) "$(BOOK)"

cli-docs: packages ## Regenerate docs/reference/cli.md from the help texts
	$(call compile,--bin barque)
	$(BARQUE) generate markdown >docs/reference/cli.md

screenshots: clients ## Take the pictures of docs/images anew, from the tests of the console and of a drill, as root
	$(call compile,--bin barque)
	rm -rf $(SCREENSHOTS) && mkdir -p $(SCREENSHOTS)
	$(call nextest,--test it -j 1 the_console_outlasts a_drill_measures_requests,BARQUE_SCREENSHOTS=$(SCREENSHOTS))
	cd $(SCREENSHOTS) && chromium --headless --no-sandbox --hide-scrollbars --window-size=1150,1020 --screenshot=drill.png drill.html
	cp $(addprefix $(SCREENSHOTS)/,$(notdir $(wildcard docs/images/*.png))) docs/images
