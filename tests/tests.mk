# The tests that CI runs: part of the Makefile. Each test belongs either to `make test` or to `make test-slow`.

.PHONY: test test-slow test-versions test-rust test-core compile-tests compile-slow-tests version-environments version-builds

ALL_LARGE_SAMPLE := $(patsubst %,tests/python/%.py,client/test_inputs runner/test_steps client/test_map client/test_failed)

# Parts of the names of slow tests in tests/rust.
SLOW_IN_VIRTUAL_TIME := instructions:: simulated_ simulation:: storage::power:: storage::rot:: \
	after_a_failed_sync_or_write a_conversion_that_the_power_interrupts
SLOW_IN_REAL_TIME := storage::bounds:: storage::suite::
SLOW_RUST_TESTS := $(SLOW_IN_VIRTUAL_TIME) $(SLOW_IN_REAL_TIME)
# The count of instructions fails without valgrind. Outside of CI it is left out then, with a message.
NEEDS_VALGRIND := $(if $(CI)$(shell command -v valgrind),,tasks_cost_no_more_instructions)

# The test programs link the libraries that the extension was built from. A second package beside the core keeps the
# features of all dependencies as they are in the extension.
UNIT_TESTS := --package hustings-core --package hustings-node --package hustings-sim --lib
INTEGRATION_TESTS := --package hustings --test integration
SEARCH := --package hustings-core --package hustings --test every_order --profile optimised
# A test program or the bindings need no optimisation themselves, which saves four fifths of their compilation.
ON_OPTIMISED_LIBRARIES := --profile optimised \
	$(patsubst %,--config profile.optimised.package.hustings.%,opt-level=0 debug-assertions=true)
SLOW_INTEGRATION_TESTS := $(INTEGRATION_TESTS) $(ON_OPTIMISED_LIBRARIES)
COMPILE := $(CARGO) test --locked --no-run

# The profile of the libraries for the short Rust tests and clippy. With `optimised`, .ci/run compiles them only once.
RUST_LIBRARIES ?= dev
ifeq ($(RUST_LIBRARIES),dev)
SHORT_UNIT_TESTS := --profile dev $(UNIT_TESTS)
SHORT_INTEGRATION_TESTS := --profile dev $(INTEGRATION_TESTS)
COMPILE_SHORT_TESTS := $(COMPILE) --profile dev --workspace --lib --test integration
else
SHORT_UNIT_TESTS := --profile optimised $(UNIT_TESTS) $(foreach crate,core node sim,\
	$(patsubst %,--config profile.optimised.package.hustings-$(crate).%,opt-level=0 overflow-checks=true))
SHORT_INTEGRATION_TESTS := $(SLOW_INTEGRATION_TESTS)
COMPILE_SHORT_TESTS := $(COMPILE) $(SHORT_UNIT_TESTS)
endif

# Rust's tests have no time limit of their own, so a program that hangs is ended. The summary names its open tests.
RUST_TESTS_S ?= 1200
TIME_LIMIT = --config 'target."cfg(unix)".runner = "timeout --foreground $(RUST_TESTS_S)"'
# $(call rust,PROGRAMS,FILTERS). Output is not captured, so that a panic stands beside the name of its test in any
# excerpt of a log. macOS has no `timeout`.
rust = $(CARGO) test --locked --no-fail-fast $(1) $(if $(shell command -v timeout || true),$(TIME_LIMIT)) -- \
	--test-threads $(JOBS) --nocapture $(2)
skip = $(patsubst %,--skip %,$(1))

# $(call part,NAME,COMMAND) never fails, so that one run tells all that is wrong. $(SUMMARY) fails instead.
REPORTS = target/reports/$@
part = $(PYTHON) tests/report.py run $(REPORTS) '$(1)' $(2)
SUMMARY = $(PYTHON) tests/report.py summary $(REPORTS)

test: $(VENV)/.built  ## the short tests of Python and of Rust, with at least one of each promise and feature
	@rm -rf $(REPORTS)
	@# An error of the compiler shows again below. One collection writes the bytecode that all test processes need.
	@$(COMPILE_SHORT_TESTS) & \
	$(MAKE) --no-print-directory --silent $(VENV)/.test-packages; \
	test -d tests/python/__pycache__ || $(PYTEST) --collect-only >/dev/null || true; wait
	@$(call part,Python,$(PYTEST) $(IN_PARALLEL) -m "not slow")
	@$(call part,Rust units,$(call rust,$(SHORT_UNIT_TESTS)))
	@$(call part,Rust integration,$(call rust,$(SHORT_INTEGRATION_TESTS),$(call skip,$(SLOW_RUST_TESTS))))
	@$(SUMMARY)

SLOW_PYTHON_PARTS = \
	$(call part,Python,$(PYTEST) $(IN_PARALLEL) -m slow); \
	$(call part,Python with large values,env $(ALL_LARGE) $(PYTEST) $(IN_PARALLEL) $(ALL_LARGE_SAMPLE)); \
	$(call part,Notebooks,$(RUN_NOTEBOOKS))
# These depend on no real clock, so they can use the cores while the Python tests wait for nodes.
idle_part = nice -n 19 $(call part,$(1),$(call rust,$(2),$(3) $(call skip,$(NEEDS_VALGRIND))))
SLOW_RUST_PARTS = \
	$(call idle_part,Rust search,$(SEARCH)); \
	$(call idle_part,Rust integration,$(SLOW_INTEGRATION_TESTS),$(SLOW_IN_VIRTUAL_TIME))

# A program of low priority may last as long as all Python tests.
test-slow: RUST_TESTS_S = 3000
test-slow: $(OPTIMISED_BUILD)  ## all other tests, on an optimised build: faults, searches, long simulations, notebooks
	@rm -rf $(REPORTS) && mkdir -p $(REPORTS)
	@# Both sides of a pipe run at once. Unlike a background job, both end at Ctrl-C.
	@{ $(SLOW_RUST_PARTS); } >$(REPORTS)/output 2>&1 | { $(SLOW_PYTHON_PARTS); }
	@cat $(REPORTS)/output
	@$(call part,Rust storage,$(call rust,$(SLOW_INTEGRATION_TESTS),$(SLOW_IN_REAL_TIME)))
	@$(if $(NEEDS_VALGRIND),echo "SKIPPED $(NEEDS_VALGRIND): valgrind is missing; install the package valgrind")
	@$(SUMMARY)

# The Rust programs of `test` and of `test-slow`. These targets leave $(VENV) alone, so .ci/run makes them beside others.
compile-tests:
	$(COMPILE_SHORT_TESTS)

compile-slow-tests:
	$(COMPILE) $(SLOW_INTEGRATION_TESTS)
	$(COMPILE) $(SEARCH)

# The oldest and the newest Python, for the code that depends on the version.
OUTER_VERSIONS = $(firstword $(VERSIONS)) $(lastword $(VERSIONS))
VERSION_TESTS := $(patsubst %,tests/python/%,capture cache deploys/test_check.py deploys/test_unit_tests.py insight runner workflows)
VERSION_PACKAGES := pytest pytest-asyncio pytest-timeout pytest-xdist hypothesis dask gevent grpcio-tools httpx joblib \
	matplotlib pandas polars psutil pyarrow scikit-learn sentry-sdk tqdm uvloop

.PRECIOUS: target/python/%/bin/pytest
target/python/%/bin/pytest: tests/tests.mk
	rm -rf target/python/$*
	$(call conda_forge,$(abspath target/python/$*),python=$* pip)
	$(@D)/python -m pip install --quiet --root-user-action ignore $(VERSION_PACKAGES)

target/python/%/.built: target/python/%/bin/pytest $(VENV)/.maturin $(SOURCES) $(shell find python -name '*.py')
	rm -rf $(@D)/wheels $(@D)/lib/python$*/site-packages/hustings*
	$(BIN)/maturin build $(ON_OPTIMISED_LIBRARIES) --locked --auditwheel skip --interpreter $(@D)/bin/python --out $(@D)/wheels
	$(@D)/bin/python -m pip install --quiet --root-user-action ignore $(@D)/wheels/*.whl
	touch $@

version-environments: $(OUTER_VERSIONS:%=target/python/%/bin/pytest)
version-builds: $(OUTER_VERSIONS:%=target/python/%/.built)

target/python/ci/bin/python:
	$(call conda_forge,$(abspath target/python/ci),python=3.11)

test-versions: version-builds  ## capture, cache, stacks, runners and workflows on the oldest and the newest Python; needs micromamba
	@rm -rf $(REPORTS)
	@$(foreach version,$(OUTER_VERSIONS),PATH="$(abspath target/python/$(version)/bin):$$PATH" \
	$(call part,Python $(version),python -m pytest $(IN_PARALLEL) -m "not slow" $(VERSION_TESTS));)
	@$(SUMMARY)

test-rust:  ## the Rust tests of both targets; ONLY=storage chooses by name
	@rm -rf $(REPORTS)
	@$(call part,Rust units,$(call rust,--profile dev $(UNIT_TESTS),$(ONLY)))
	@$(call part,Rust search,$(call rust,$(SEARCH),$(ONLY)))
	@$(call part,Rust integration,$(call rust,$(SLOW_INTEGRATION_TESTS),$(ONLY)))
	@$(SUMMARY)

test-core:  ## the short tests of the core: the quick check after an edit there
	$(CARGO) test --profile dev --locked --package hustings-core --lib -- $(ONLY)
