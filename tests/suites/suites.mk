# The suites that .ci/run does not run. `make suite` runs those of `all`, and `make suite NAME=ssh` one.
#
# Each description begins with the time of the default form on two cores, without the build of this checkout. It is at
# most 20 minutes; `~` marks an estimate. FULL=1 chooses the full form, which a release runs.

include tests/make/environment.mk

FULL :=
# $(call size,DEFAULT,FULL)
size = $(if $(FULL),$(2),$(1))

include tests/platforms/suites.mk

# The last release, which the suite `upgrade` starts from.
FROM ?= 32ab0cab
# The interpreter into which the suite `sdist` installs.
SDIST_PYTHON ?= $(PYTHON)
FUZZ ?= $(call size,300,1800)
SOAK ?=
LIMITS ?=

ALL := exhaustive values exits leadership restarts limits cloudpickle otel upgrade workflows embeddings namespaces ssh slurm portable arm64 windows
.PHONY: all $(ALL) advisories versions sdist soak sim-hours sim-year sim-values fuzz

all: $(ALL)

exhaustive:  ## 4 min: orders of events with more faults at once than CI tries, up to a budget of states for each search
	SEARCH_STATES=$(call size,100000,2000000) $(CARGO) test --locked $(ON_OPTIMISED_LIBRARIES) \
	--package hustings-core --package hustings --test every_order -- --ignored --nocapture

# Left out: tests that write gRPC messages by hand, with arguments of more than 16 bytes in them, and two that expect
# whole values in a description, which has only small ones.
SMALL_IN_DESCRIPTIONS := small_values_are_whole a_long_journal_comes_in_pages
values: $(OPTIMISED_BUILD)  ## 4 min: the short Python tests (full: all) with the least limits.payload_bytes: nearly all values are large
	$(ALL_LARGE) $(PYTEST) $(IN_PARALLEL) $(call size,-m "not slow") \
	$(patsubst %,--ignore tests/python/%.py,client/test_bad_tasks node/test_grpc) \
	$(SMALL_IN_DESCRIPTIONS:%=--deselect tests/python/insight/test_description.py::test_%)

exits: $(OPTIMISED_BUILD)  ## 2 min: 200 scripts that end in every state: no abort, no hang, no process left
	EXIT_ROUNDS=8 $(PYTEST) tests/python/client/test_exits.py \
	tests/python/capture/test_script.py::test_short_scripts_exit_cleanly_with_work_in_flight

leadership: $(OPTIMISED_BUILD)  ## 2 min: 30 faults of the holder (full: 200) and 100 planned changes: leaderships never overlap
	LEADERSHIP_FAULTS=$(call size,30,200) HANDOVER_ROUNDS=25 $(PYTEST) \
	tests/python/node/test_leadership.py tests/python/node/test_jobs.py -k overlap

restarts: $(OPTIMISED_BUILD)  ## 2 min: 13 orders (full: all 90) of stopping and starting three voters, in memory and on disk
	for where in memory disk; do $(BIN)/python tests/support/restart_orders.py $$where $(call size,7,1); done

limits: $(OPTIMISED_BUILD)  ## 3 min: each limit on a count at 2 % (full: 90 %, about an hour), with a failover and a restart; LIMITS=keys
	$(MAKE) test-rust ONLY=a_thousand_workers
	$(BIN)/python tests/suites/limits.py --share $(call size,0.02,0.9) $(LIMITS)

cloudpickle: $(OPTIMISED_BUILD)  ## 2 min: functions by value with the newest cloudpickle, which dask keeps out of .venv; we edit its tuples
	$(PIP_INSTALL) --upgrade --target target/cloudpickle cloudpickle
	$(IN_VENV) PYTHONPATH=$(abspath target/cloudpickle) $(BIN)/python -m pytest $(IN_PARALLEL) tests/python/capture

otel:  ## 3 min: the build with the cargo feature otel: lints, and spans of real nodes reach a collector
	$(CARGO) clippy --locked --all-targets --features otel -- -D warnings
	$(CARGO) test --profile dev --locked --features otel --package hustings --package hustings-node spans

upgrade: $(OPTIMISED_BUILD)  ## 8 min: a cluster of the last release becomes one of today's under load, and back; FROM=COMMIT
	$(IN_VENV) $(BIN)/python tests/suites/upgrade.py $(FROM)

workflows: $(OPTIMISED_BUILD)  ## 5 min: 1 000 generated programs (full: 10 000) under faults, as workflows and as tasks, some on real processes; rolling deploys; SEED=7
	$(IN_VENV) $(BIN)/python tests/suites/workflows.py --seed $(SEED) $(call size,--simulated 950 --real 50 --deploys 4)

embeddings: $(OPTIMISED_BUILD)  ## 2 min: the recipe with a real model, through a kill and a changed file; downloads 90 MB
	$(PIP_INSTALL) --upgrade --target target/embeddings/site-packages onnxruntime tokenizers huggingface_hub
	PYTHONPATH=$(abspath target/embeddings/site-packages) $(BIN)/python tests/suites/embeddings.py

namespaces: $(OPTIMISED_BUILD)  ## 3 min: hosts that are cut off, far apart, moved, behind tunnels and NAT; needs root
	@$(NEEDS_ROOT)
	$(call debian,ip,iproute2)
	$(call debian,nft,nftables)
	RTTS_MS=1,30,80,200 $(PYTEST) -rA tests/python/node/test_namespaces.py tests/python/node/test_real_networks.py

ssh: $(OPTIMISED_BUILD)  ## 6 min: Cluster.ssh against real sshd on three hosts (namespaces); needs root
	@$(NEEDS_ROOT)
	$(call debian,sshd,openssh-server)
	$(call debian,ip,iproute2)
	$(call debian,nft,nftables)
	$(BIN)/python -m pytest -rA tests/launch/test_ssh.py tests/launch/test_project.py::test_{local,ssh}

slurm: $(OPTIMISED_BUILD)  ## 8 min: Cluster.slurm against real Slurm on five hosts (full: also through several time limits); needs root
	@$(NEEDS_ROOT)
	$(call debian,slurmctld,slurm-wlm munge)
	$(call debian,ip,iproute2)
	$(BIN)/python -m pytest -rA tests/launch/test_slurm.py tests/launch/test_project.py::test_slurm $(call size,-m "not slow")

NEEDS_ROOT = test "$$(id -u)" = 0 || { echo "the suite $@ needs root, to make network namespaces"; exit 1; }

# --- only by name ---

advisories: $(TOOLS)/.installed  ## ~1 min: no crate has a known vulnerability or was withdrawn; needs the internet
	$(CARGO) deny --locked check advisories

versions: $(VENV)/.zig  ## ~20 min: a wheel, the short tests and the notebooks on the newest Python (full: all tests on each); VERSIONS="3.10 3.13"
	$(IN_VENV) $(BIN)/python tests/suites/versions.py $(call size,$(lastword $(VERSIONS)),$(VERSIONS)) \
	--pytest='$(IN_PARALLEL) $(call size,-m "not slow or slow(versions=True)")'

sdist: $(VENV)/.maturin  ## 8 min: the source distribution is installed and tested outside of the checkout
	rm -rf target/sdist
	$(IN_VENV) maturin sdist --out target/sdist
	outside=$$(mktemp -d); trap 'rm -rf "$$outside"' EXIT; \
	cp target/sdist/*.tar.gz tests/python/systems/test_everywhere.py tests/support/tasks/guest_tasks.py "$$outside"; \
	$(SDIST_PYTHON) -m venv "$$outside/env"; cd "$$outside"; \
	env/bin/pip install --quiet ./*.tar.gz matplotlib pytest; \
	env/bin/python -c 'from hustings._core import OPTIMISED; assert OPTIMISED'; \
	env/bin/python -m pytest -o markers=slow test_everywhere.py

soak: $(OPTIMISED_BUILD)  ## 6 min: kills, restarts, new voters, values up to 20 MB; no growth with use (full: 40 minutes); SOAK="--seconds 60"
	$(BIN)/python benches/faults/soak.py --seed $(SEED) --out target/bench $(call size,--seconds 60) $(SOAK)
	$(BIN)/python benches/faults/soak_growth.py --out target/bench --scale $(call size,1,5)

sim-hours: $(OPTIMISED_BUILD)  ## 2 min: schedules and waiting tasks for HOURS=1000 simulated hours of faults (full: 10 000); SEED=7
	$(BIN)/hustings sim --hours $(or $(HOURS),$(call size,1000,10000)) --seed $(SEED)

sim-year:  ## 1 min: a simulated year under one leader and under many: no collection of the core grows; SEED=7
	SEED=$(SEED) $(CARGO) test --locked --profile optimised --package hustings-sim --lib -- --ignored --nocapture in_a_year

sim-values:  ## 1 min: large values in a small store for HOURS=10 simulated hours of faults and rolling restarts (full: 1 000); SEED=7
	$(CARGO) bench --locked --profile optimised --bench value_hours -- $(SEED) $(or $(HOURS),$(call size,10,1000))

fuzz:  ## ~15 min: decoders and recovery get random bytes (full: an hour); needs nightly Rust and cargo-fuzz; FUZZ=60 seconds each
	for target in decoders recovery; do \
	$(CARGO) +nightly fuzz run --fuzz-dir tests/fuzz $$target -- -max_total_time=$(FUZZ) -max_len=4096; done
