# `make` alone lists the targets. They need Python >= 3.10, a Rust toolchain and a C compiler; each does the rest of the
# set-up itself, in $(VENV), and skips what is done.

include tests/environment.mk

.DEFAULT_GOAL := help
.PHONY: help demo test test-slow test-rust test-core verify fix programs suite bench notebooks site wheels clean

# Chosen on the command line; a variable of the environment with such a common name must not count.
NAME :=
ONLY :=

CHECKED := python benches tests docs/site examples

# A notebook may take minutes on a busy machine; warnings of the kernel's own packages are not ours.
RUN_NOTEBOOKS := $(PYTEST) -o timeout=900 -o filterwarnings=default --numprocesses $(JOBS) \
	-p kernels --nbmake --nbmake-timeout=600 examples/notebooks
ALL_LARGE_SAMPLE := $(patsubst %,tests/python/%.py,client/test_inputs runner/test_steps client/test_map client/test_failed)

# The Rust tests link the libraries that the extension was built from, so only the test programs are compiled for them.
# Most need no optimisation, which saves four fifths of the time. That of the core does, for its exhaustive search; the
# root package beside it keeps the features of all dependencies as they are in the extension.
unoptimised = --package $(1) $(patsubst %,--config profile.quick.package.$(1).%,opt-level=0 debug-assertions=true)
RUST_SUITES := "--package hustings-core --package hustings --lib" "$(call unoptimised,hustings-node)" \
	"$(call unoptimised,hustings-sim)" "$(call unoptimised,hustings) --test integration"
CARGO_TEST := $(CARGO) test --profile quick --locked

# Rust's tests have no time limit of their own, so one that hangs is ended and named.
RUST_TESTS_S ?= 1200
TIME_LIMIT = --config 'target."cfg(unix)".runner = "timeout --foreground $(RUST_TESTS_S)"'
# macOS has no `timeout`, and its make ignores .SHELLFLAGS.
WITH_TIME_LIMIT = $(if $(shell command -v timeout || true),$(TIME_LIMIT))
NAME_UNFINISHED = { print; fflush() } / has been running for / { slow[$$2] } $$3 == "..." { delete slow[$$2] } \
	END { for (name in slow) print "test " name " ... FAILED: no end within RUST_TESTS_S=$(RUST_TESTS_S) seconds" }
# $(call rust_tests,ARGUMENTS): runs all test programs, and sets `failed` if one fails. Some tests wait for nodes.
# Output is not captured, so that a panic stands beside the name of its test in any excerpt of a log.
rust_tests = set -o pipefail; for suite in $(RUST_SUITES); do $(CARGO_TEST) --no-fail-fast $$suite $(WITH_TIME_LIMIT) -- \
	--test-threads $(JOBS) --nocapture $(1) | awk '$(NAME_UNFINISHED)' || failed=1; done
# The compiler works at the lowest priority, while the Python tests wait for nodes.
COMPILE_RUST_TESTS = for suite in $(RUST_SUITES); do nice -n 19 $(CARGO_TEST) --no-run $$suite || exit; done

# `make test-slow` runs these instead of `make test`.
SLOW_RUST_TESTS := in_every_order_a_copy_and_its_twin storage::rot::a_flipped_bit_in_a_closed storage::rot::a_file_that_was_cut \
	partial_partitions_leave loss_and_delay_slow a_clock_at_double without_a_bug_the_ noise_does_not_move liars_do_not_hold \
	tasks_keep_their_promises_when_disks_fail a_node_that_was_started_again_has_lost_its_attempts
# The count of instructions fails without valgrind. Outside of CI it is left out then, with a message.
NEEDS_VALGRIND := $(if $(CI)$(shell command -v valgrind),,tasks_cost_no_more_instructions)

list = awk -F ':.*\#\# ' '/^[a-z0-9-]+:.*\#\# / { printf "  $(1)%-12s %s\n", $$1, $$2 }'

help:  ## this list
	@$(call list,make ) $(MAKEFILE_LIST)
	@echo "  PYTHON=python3.12 chooses the interpreter, VENV=dir the environment, JOBS=8 the number of test processes"

demo: $(VENV)/.demo  ## five nodes elect, work on real files, lose their leader, finish
	$(BIN)/hustings demo

test: $(VENV)/.installed  ## the tests of Python and of Rust, with at least one of each promise
	@# All parts run, so that one run tells all that is wrong.
	@failed=0; \
	($(COMPILE_RUST_TESTS)) & compiler=$$!; \
	$(PYTEST) $(IN_PARALLEL) -m "not slow" || failed=1; \
	$(ALL_LARGE) $(PYTEST) $(IN_PARALLEL) $(ALL_LARGE_SAMPLE) || failed=1; \
	wait $$compiler || failed=1; \
	$(call rust_tests,$(patsubst %,--skip %,$(SLOW_RUST_TESTS) $(NEEDS_VALGRIND))); \
	$(if $(NEEDS_VALGRIND),echo "SKIPPED $(NEEDS_VALGRIND): valgrind is missing; install the package valgrind";) \
	exit $$failed

test-slow: $(VENV)/.installed  ## the longest tests, the notebooks, and the suites of Dask and joblib
	@failed=0; \
	$(PYTEST) --numprocesses $(JOBS) -m slow || failed=1; \
	$(RUN_NOTEBOOKS) || failed=1; \
	$(call rust_tests,$(SLOW_RUST_TESTS)); \
	exit $$failed

test-rust:  ## the Rust tests of both targets; ONLY=storage chooses by name
	@failed=0; $(call rust_tests,$(ONLY)); exit $$failed

test-core:  ## the tests of the core, without the exhaustive search: the quick check after an edit there
	$(CARGO) test --locked --package hustings-core -- --skip every_order

verify: $(VENV)/.installed $(TOOLS)/.installed  ## format, lints, types, stubs, licences, the hosted workflow; needs micromamba
	$(CARGO) fmt --all --check
	$(BIN)/ruff check --no-cache $(CHECKED)
	$(BIN)/ruff format --no-cache --check $(CHECKED)
	$(BIN)/mypy --cache-dir=/dev/null
	MYPYPATH=python $(BIN)/python -m mypy.stubtest hustings._core
	$(CARGO) deny --locked check --hide-inclusion-graph bans licenses sources
	$(BIN)/python tests/release/notices.py --check
	actionlint
	PYO3_PYTHON=$(abspath $(BIN)/python) $(CARGO) clippy --profile quick --locked --all-targets --features python -- -D warnings

fix: $(VENV)/.installed  ## format, apply the linters' fixes, and write docs/reference.md and LICENSE-THIRD-PARTY
	$(CARGO) fmt --all
	$(CARGO) clippy --profile quick --locked --all-targets --fix --allow-dirty --allow-staged
	$(BIN)/ruff check --fix $(CHECKED)
	$(BIN)/ruff format $(CHECKED)
	$(BIN)/python tests/reference.py
	$(BIN)/python tests/release/notices.py

PYTHON_NAME = $(shell $(PYTHON) -c 'import sys; print("python%d.%d" % sys.version_info[:2])')

programs: $(TOOLS)/.installed  ## install the programs that some tests need, from Debian and conda-forge
	$(call debian,chromium,chromium)
	$(call debian,valgrind,valgrind)
	$(call debian,ip,iproute2)
	$(call debian,nft,nftables)
	$(call debian,pg_ctlcluster,postgresql)
	$(PYTHON) -c 'import test.test_concurrent_futures' 2>/dev/null || compgen -G '/usr/lib/$(PYTHON_NAME)/test/test_concurrent_futures*' || \
	$(call apt_install,lib$(PYTHON_NAME)-testsuite)

# $(call by_name,FILES): runs those named, or all, also after a failure.
by_name = $(if $(filter list,$(NAME)),@$(call list,) $(1),$(MAKE) --no-print-directory --keep-going -f $(firstword $(1)) $(or $(NAME),all))

suite:  ## the suites that CI does not run, for hours; NAME=ssh runs one, NAME=list lists them
	$(call by_name,tests/suites.mk tests/platforms/suites.mk)

bench:  ## the benchmarks of docs/performance.md; NAME=tasks runs one, NAME=list lists them
	$(call by_name,benches/benches.mk)

notebooks: $(VENV)/.installed  ## run the notebooks and keep what they show
	$(RUN_NOTEBOOKS) --overwrite

# The pages link to files beside docs/, so all are copied to one folder.
site: | $(BIN)/python  ## the manual as a site with search, in target/site/html; a broken link is an error
	$(PIP_INSTALL) 'mkdocs>=1.6,<2' 'mkdocs-material>=9.5,<10'
	rm -rf target/site && mkdir -p target/site/source
	tar --create --exclude __pycache__ --exclude docs/site *.md LICENSE-* docs examples proto | tar --extract -C target/site/source
	$(BIN)/mkdocs build --strict --config-file docs/site/mkdocs.yml

include tests/release/wheels.mk

clean:  ## remove what was built, the environment included
	$(CARGO) clean
	rm -rf $(VENV) .mypy_cache .ruff_cache .pytest_cache dist
	rm -f python/hustings/_core*.so
