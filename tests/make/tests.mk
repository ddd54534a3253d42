# The tests that CI runs: part of the Makefile. Each test is either short or slow.

.PHONY: test test-slow test-versions test-rust test-core compile-tests version-environments version-builds

# `short`, `slow` or `all`.
TESTS := short
ifeq ($(filter short slow all,$(TESTS)),)
$(error TESTS=$(TESTS): give short, slow or all)
endif
IS_SHORT := $(filter short,$(TESTS))
# $(call choose,SHORT,SLOW): the argument that selects the tests; none for `all`.
choose = $(if $(IS_SHORT),$(1),$(if $(filter slow,$(TESTS)),$(2)))

# --- Rust ---

# Parts of the names of slow tests. Those in virtual time need no core at any particular moment.
SLOW_IN_VIRTUAL_TIME := in_every_order instructions:: simulated_ simulation:: storage::power:: storage::rot:: \
	after_a_failed_sync_or_write a_conversion_that_the_power_interrupts \
	with_deaths_and_new_leaders_every_task limits_hold_under_deaths tasks_with_terms_have_one_outcome \
	a_liar_gets_the_leadership a_freeze_at_any_phase no_decoder_panics two_lists_are_never_held \
	clients_get_equal_time_whatever ten_times_the_clients_make hours::year:: no_task_is_passed_for_long \
	a_small_job_runs_as_on_half wide_tasks_wait_for_two_tasks a_client_with_wide_tasks a_stream_of_short_and_long_tasks \
	in_any_order_each_attempt where_too_many_ids one_key_too_many every_workload_comes_out_whole
SLOW_IN_REAL_TIME := storage::bounds:: storage::suite:: passes_the_librarys_own_suite a_leader_whose_task_loop_is_stuck \
	at_expiry_a_worker_ends a_black_hole_is_noticed_by_keep_alive all_voters_die_at_once_and_the_cluster \
	a_voter_that_comes_back_after_the_log a_node_whose_disk_fails_ends another_cluster_at_a_voters
# The count of instructions fails without valgrind. Outside of CI it is left out then, with a message.
NEEDS_VALGRIND := $(if $(IS_SHORT)$(CI)$(shell command -v valgrind),,tasks_cost_no_more_instructions)

# The test programs link the libraries that the extension was built from.
SHORT_PROGRAMS := --profile dev --workspace --lib --test integration
ALL_PROGRAMS := $(ON_OPTIMISED_LIBRARIES) --config 'build.rustc-wrapper = "tests/make/unoptimised_units.sh"' \
	--workspace --lib --test integration --test every_order
PROGRAMS := $(if $(IS_SHORT),$(SHORT_PROGRAMS),$(ALL_PROGRAMS))

# The time limit of each test in Rust.
RUST_TEST_S ?= 900
# Simulations have the lowest priority, so they wait for the tests in Python.
SIMULATION_S ?= 2700
RUNNER = "$(PYTHON)", "$(abspath tests/make/rust_runner.py)", "--jobs=$(1)", "--timeout=$(or $(2),$(RUST_TEST_S))", "--costs=$(COSTS)"
# $(call rust,PROGRAMS,JOBS,FILTERS[,SECONDS])
rust = $(CARGO) test --locked --no-fail-fast $(1) --config 'target."cfg(unix)".runner = [$(call RUNNER,$(2),$(4))]' -- $(3)
skip = $(patsubst %,--skip %,$(1))

REAL_TIME_FILTERS := $(call choose,$(call skip,$(SLOW_IN_REAL_TIME)),$(SLOW_IN_REAL_TIME)) $(call skip,$(SLOW_IN_VIRTUAL_TIME))
RUST_PARTS = $(call part,Rust,$(call rust,$(PROGRAMS),2,$(REAL_TIME_FILTERS)))$(if $(IS_SHORT),,; \
	nice -n 19 $(call part,Rust simulations,$(call rust,$(PROGRAMS),2,$(SLOW_IN_VIRTUAL_TIME) $(call skip,$(NEEDS_VALGRIND)),$(SIMULATION_S))))

# --- Python ---

ALL_LARGE_SAMPLE := $(patsubst %,tests/python/%.py,client/test_inputs runner/test_stored_steps_on_nodes client/test_map client/test_failed)
PYTHON_PARTS = $(call part,Python,$(PYTEST) $(IN_PARALLEL) --costs $(COSTS) $(call choose,-m "not slow",-m slow))$(if $(IS_SHORT),,; \
	$(call part,Python with large values,env $(ALL_LARGE) $(PYTEST) $(IN_PARALLEL) --costs $(COSTS) $(ALL_LARGE_SAMPLE)); \
	$(call part,Notebooks,$(RUN_NOTEBOOKS) --costs $(COSTS)))

# --- both ---

# $(call part,NAME,COMMAND) never fails, so that one run tells all that is wrong. $(SUMMARY) fails instead.
# Hidden, because cached calls observe the other files below their working folder, and these change all the time.
REPORTS = target/.reports/$@
COSTS = $(abspath $(REPORTS))/costs.jsonl
part = $(PYTHON) tests/make/report.py run $(REPORTS) '$(1)' $(2)
SUMMARY = $(PYTHON) tests/make/report.py summary $(REPORTS)

test: $(VENV)/$(if $(IS_SHORT),.built,.optimised)  ## the short tests, with at least one of each promise and feature; TESTS=all runs the slow ones too
	@rm -rf $(REPORTS) && mkdir -p $(REPORTS)
	@# No test starts before the compiler has ended. An error of the compiler shows again below.
	@$(MAKE) --no-print-directory --silent compile-tests & \
	$(MAKE) --no-print-directory --silent $(VENV)/.test-bytecode; wait
	@# Both sides of a pipe run at once. Unlike a background job, both end at Ctrl-C.
	@{ $(RUST_PARTS); } >$(REPORTS)/output 2>&1 | { $(PYTHON_PARTS); }
	@cat $(REPORTS)/output
	@$(if $(NEEDS_VALGRIND),echo "SKIPPED $(NEEDS_VALGRIND): valgrind is missing; install the package valgrind")
	@$(SUMMARY)

test-slow:  ## all other tests, on an optimised build: faults, searches, long simulations, notebooks
	@$(MAKE) --no-print-directory test TESTS=slow

compile-tests:
	$(CARGO) test --locked --no-run $(PROGRAMS)

# One collection writes the bytecode that all test processes need. An error shows again in the tests.
$(VENV)/.test-bytecode: $(VENV)/.test-packages
	$(PYTEST) --collect-only >/dev/null || true
	touch $@

# --- other versions of Python ---

# CI's main Python is the newest. Python 3.11 wrote the stored data, whose functions sent by value run only there.
OTHER_VERSIONS := 3.10 3.11
# The files about bytecode, pickles, digests, stacks and the patches of the interpreter.
VERSION_TESTS := $(patsubst %,tests/python/%.py,cache/test_data_files cache/test_keys \
	$(addprefix capture/test_,codec digests safe_codec script scripts shipping state syntax) deploys/test_check \
	$(addprefix insight/test_,debug failure_reports stacks) \
	$(addprefix runner/test_,interpreter journal programs_of_users registry runner) \
	$(addprefix workflows/test_,compared_calls finally_blocks new_fields rules))
TESTS_3.10 = -m "not slow or slow(versions=True)" $(VERSION_TESTS)
TESTS_3.11 := -k 'python311 or test_cpython_suite' \
	$(patsubst %,tests/python/%.py,client/test_cpython_suite node/test_data_dir package/test_compat runner/test_costs)
VERSION_PACKAGES := pytest pytest-asyncio pytest-timeout pytest-xdist hypothesis dask gevent grpcio-tools httpx joblib \
	matplotlib pandas polars pyarrow scikit-learn sentry-sdk uvloop

.PRECIOUS: target/python/%/bin/pytest
target/python/%/bin/pytest: tests/make/tests.mk
	rm -rf target/python/$*
	$(call conda_forge,$(abspath target/python/$*),python=$* pip)
	$(@D)/python -m pip install --quiet --root-user-action ignore $(VERSION_PACKAGES)

target/python/%/.built: target/python/%/bin/pytest $(VENV)/.maturin $(SOURCES) $(shell find python -name '*.py')
	rm -rf $(@D)/wheels $(@D)/lib/python$*/site-packages/hustings*
	$(BIN)/maturin build $(ON_OPTIMISED_LIBRARIES) --locked --auditwheel skip --interpreter $(@D)/bin/python --out $(@D)/wheels
	$(@D)/bin/python -m pip install --quiet --root-user-action ignore $(@D)/wheels/*.whl
	touch $@

version-environments: $(OTHER_VERSIONS:%=target/python/%/bin/pytest)
version-builds: $(OTHER_VERSIONS:%=target/python/%/.built)

target/python/ci/bin/python:
	$(call conda_forge,$(abspath target/python/ci),python=$(lastword $(VERSIONS)))

test-versions: version-builds  ## the tests that depend on the version, on Python 3.10, and the stored data on 3.11; needs micromamba
	@rm -rf $(REPORTS)
	@$(foreach version,$(OTHER_VERSIONS),PATH="$(abspath target/python/$(version)/bin):$$PATH" \
	$(call part,Python $(version),python -m pytest $(IN_PARALLEL) --costs $(COSTS) $(TESTS_$(version)));)
	@$(SUMMARY)

# --- shorter loops ---

test-rust:  ## the Rust tests, short and slow; ONLY=storage chooses by name
	@rm -rf $(REPORTS)
	@$(call part,Rust,$(call rust,$(ALL_PROGRAMS),$(JOBS),$(ONLY)))
	@$(SUMMARY)

test-core:  ## the short tests of the core: the quick check after an edit there
	$(CARGO) test --profile dev --locked --package hustings-core --lib -- $(ONLY)
