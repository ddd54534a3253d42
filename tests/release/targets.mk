# What a release consists of, besides the wheels: part of the Makefile.

SITE := target/site
# The interpreter into which test-sdist installs.
SDIST_PYTHON ?= $(PYTHON)

.PHONY: site test-sdist check-workflow

# The pages link to files beside docs/, so all are copied to one folder.
site: | $(BIN)/python  ## the manual as a site with search, in target/site/html; a broken link is an error
	$(BIN)/python -m pip install --disable-pip-version-check --quiet 'mkdocs>=1.6,<2' 'mkdocs-material>=9.5,<10'
	rm -rf $(SITE) && mkdir -p $(SITE)/source
	tar --create --exclude __pycache__ --exclude docs/site *.md LICENSE-* docs examples proto | tar --extract -C $(SITE)/source
	$(BIN)/mkdocs build --strict --config-file docs/site/mkdocs.yml

test-sdist: $(VENV)/.maturin  ## the source distribution is installed and tested outside of the checkout
	rm -rf target/sdist
	$(IN_VENV) maturin sdist --out target/sdist
	outside=$$(mktemp -d); trap 'rm -rf "$$outside"' EXIT; \
	cp target/sdist/*.tar.gz tests/python/systems/test_everywhere.py tests/support/guest_tasks.py "$$outside"; \
	$(SDIST_PYTHON) -m venv "$$outside/env"; cd "$$outside"; \
	env/bin/pip install --disable-pip-version-check --quiet ./*.tar.gz matplotlib pytest; \
	env/bin/python -m pytest test_everywhere.py

check-workflow:  ## actionlint reads the workflow of releases; wants micromamba
	test -x target/actionlint/bin/actionlint || $(CONDA_FORGE) $(abspath target/actionlint) actionlint shellcheck
	PATH="$(abspath target/actionlint/bin):$$PATH" actionlint
