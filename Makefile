# `make` alone lists the targets. They need Python >= 3.10, a Rust toolchain and a C compiler; each does the rest of the
# set-up itself, in $(VENV), and skips what is done.

include tests/make/environment.mk

.DEFAULT_GOAL := help
.PHONY: help demo optimised verify verify-python verify-rust fix programs suite bench notebooks figures site wheels clean

# Chosen on the command line; a variable of the environment with such a common name must not count.
NAME :=
ONLY :=

# clippy shares the build scripts and macros of this profile.
CLIPPY_PROFILE ?= dev

CHECKED := python benches tests tools docs/site examples

# A notebook may take minutes on a busy machine; warnings of the kernel's own packages are not ours.
RUN_NOTEBOOKS := $(PYTEST) -o timeout=900 -o filterwarnings=default --numprocesses $(JOBS) \
	-p kernels --nbmake --nbmake-timeout=600 examples/notebooks

list = awk -F ':.*\#\# ' '/^[a-z0-9-]+:.*\#\# / { printf "  $(1)%-12s %s\n", $$1, $$2 }'

help:  ## this list
	@$(call list,make ) $(MAKEFILE_LIST)
	@echo "  PYTHON=python3.12 chooses the interpreter, VENV=dir the environment, JOBS=8 the number of test processes"

demo: $(VENV)/.built  ## five nodes elect, work on real files, lose their leader, finish
	$(BIN)/hustings demo

optimised: $(VENV)/.optimised  ## replace the build of the demo by one that runs many times as fast

include tests/make/tests.mk

verify: verify-python verify-rust  ## format, lints, types, stubs, licences, the hosted workflow; needs micromamba

# With all other checks that compile nothing.
verify-python: $(ANY_BUILD) $(TOOLS)/.installed
	$(BIN)/ruff check --no-cache $(CHECKED)
	$(BIN)/ruff format --no-cache --check $(CHECKED)
	$(BIN)/mypy --cache-dir=/dev/null
	MYPYPATH=python $(BIN)/python -m mypy.stubtest hustings._core
	$(BIN)/python tools/notices.py --check
	actionlint
	@# The files of the page are one module.
	mkdir -p target/lint && cp tests/make/biome.json target/lint
	cat $(patsubst %,src/node/dashboard/page/%.js,trouble task work classroom view) >target/lint/page.js
	cd target/lint && biome lint --error-on-warnings

verify-rust: $(BIN)/python $(TOOLS)/.installed
	$(CARGO) fmt --all --check
	$(CARGO) deny --locked check --hide-inclusion-graph bans licenses sources
	PYO3_PYTHON=$(abspath $(BIN)/python) $(CARGO) clippy --locked --profile $(CLIPPY_PROFILE) --all-targets --features python -- \
	-D warnings

fix: $(ANY_BUILD)  ## format, apply the linters' fixes, and write the fields of settings, docs/reference.md and LICENSE-THIRD-PARTY
	$(CARGO) fmt --all
	$(CARGO) clippy --locked --all-targets --fix --allow-dirty --allow-staged
	$(BIN)/python tools/setting_fields.py
	$(BIN)/ruff check --fix $(CHECKED)
	$(BIN)/ruff format $(CHECKED)
	$(BIN)/python tools/reference.py
	$(BIN)/python tools/notices.py

programs: $(TOOLS)/.installed  ## install the programs that some tests need, from Debian and conda-forge
	command -v chromium >/dev/null || $(call debian,chromium-headless-shell,chromium-headless-shell)
	$(call debian,valgrind,valgrind)
	$(call debian,ip,iproute2)
	$(call debian,nft,nftables)
	$(call debian,pg_ctlcluster,postgresql)
	@# If this Python lacks CPython's tests, `make test-versions` runs Debian's on Python 3.11.
	$(PYTHON) -c 'import test.test_concurrent_futures' 2>/dev/null || compgen -G '/usr/lib/python3.11/test/test_concurrent_futures*' || \
	$(call apt_install,libpython3.11-testsuite)

# $(call by_name,FILES): runs those named, or all, also after a failure.
by_name = $(if $(filter list,$(NAME)),@$(call list,) $(1),$(MAKE) --no-print-directory --keep-going -f $(firstword $(1)) $(or $(NAME),all))

suite:  ## the suites that CI does not run; NAME=ssh runs one, NAME=list lists them, FULL=1 is for a release
	$(call by_name,tests/suites/suites.mk tests/platforms/suites.mk)

bench:  ## the benchmarks of docs/performance.md; NAME=tasks runs one, NAME=list lists them
	$(call by_name,benches/benches.mk)

notebooks: $(OPTIMISED_BUILD)  ## run the notebooks and keep what they show
	$(RUN_NOTEBOOKS) --overwrite

figures: $(OPTIMISED_BUILD)  ## draw the pictures of the manual from its examples; needs chromium
	$(IN_VENV) $(BIN)/python tools/figures.py

# The pages link to files beside docs/, so all are copied to one folder.
site: | $(BIN)/python  ## the manual as a site with search, in target/site/html; a broken link is an error
	$(PIP_INSTALL) 'mkdocs>=1.6,<2' 'mkdocs-material>=9.5,<10'
	rm -rf target/site && mkdir -p target/site/source
	tar --create --exclude __pycache__ *.md LICENSE-* docs examples proto | tar --extract -C target/site/source
	$(BIN)/mkdocs build --strict --config-file docs/site/mkdocs.yml

include tests/release/wheels.mk

clean:  ## remove what was built, the environment included
	$(CARGO) clean
	rm -rf $(VENV) .mypy_cache .ruff_cache .pytest_cache dist
	rm -f python/hustings/_core*.so
