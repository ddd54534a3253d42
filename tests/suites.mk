# The suites that .ci/run does not run. `make suite` runs those of `all`, and `make suite NAME=ssh` one.

include tests/environment.mk
include tests/platforms/suites.mk

# The release that the suite `upgrade` starts from.
FROM ?= c6d17e6
# The interpreter into which the suite `sdist` installs.
SDIST_PYTHON ?= $(PYTHON)
FUZZ ?= 1800
SOAK ?=
LIMITS ?=

ALL := exhaustive values exits leadership restarts limits cloudpickle otel upgrade workflows embeddings namespaces ssh slurm portable arm64 windows
.PHONY: all $(ALL) advisories versions sdist soak sim-hours sim-values fuzz

all: $(ALL)

exhaustive:  ## every order of events, with more faults at once than `make test-slow` tries; over half an hour
	$(CARGO) test --release --locked --package hustings-core --test every_order -- --ignored --nocapture

# Left out: tests that write gRPC messages by hand, with arguments of more than 16 bytes in them, and two that expect
# whole values in a description, which has only small ones.
SMALL_IN_DESCRIPTIONS := small_values_are_whole a_long_journal_comes_in_pages
values: $(OPTIMISED_BUILD)  ## the Python tests with limits.payload_bytes at its minimum: nearly all values are large
	$(ALL_LARGE) $(PYTEST) $(IN_PARALLEL) $(patsubst %,--ignore tests/python/%.py,client/test_bad_tasks node/test_grpc) \
	$(SMALL_IN_DESCRIPTIONS:%=--deselect tests/python/insight/test_description.py::test_%)

exits: $(OPTIMISED_BUILD)  ## 200 scripts that end in every state: no abort, no hang, no process left
	EXIT_ROUNDS=8 $(PYTEST) tests/python/client/test_exits.py

leadership: $(OPTIMISED_BUILD)  ## 200 kills, freezes and partitions of the holder: leaderships never overlap
	LEADERSHIP_FAULTS=200 $(PYTEST) tests/python/node/test_leadership.py -k never_overlap

restarts: $(OPTIMISED_BUILD)  ## all 90 orders of stopping and starting three voters, in memory and on disk
	for where in memory disk; do $(BIN)/python tests/support/restart_orders.py $$where || exit; done

limits: $(OPTIMISED_BUILD)  ## each limit on a count at 90 %, with a failover and a restart; hours; LIMITS=keys
	$(MAKE) test-rust ONLY=a_thousand_workers
	$(BIN)/python tests/limits.py $(LIMITS)

cloudpickle: $(OPTIMISED_BUILD)  ## functions by value with the oldest and the newest cloudpickle; we edit its tuples
	for wanted in cloudpickle==3.0.0 cloudpickle; do folder=$(abspath target)/$${wanted/==/-}; \
	$(PIP_INSTALL) --upgrade --target $$folder $$wanted; \
	$(IN_VENV) PYTHONPATH=$$folder $(BIN)/python -m pytest $(IN_PARALLEL) tests/python/capture; done

otel:  ## the build with the cargo feature otel: lints, and spans of real nodes reach a collector
	$(CARGO) clippy --locked --all-targets --features otel -- -D warnings
	$(CARGO) test --profile dev --locked --features otel --package hustings --package hustings-node spans

upgrade: $(OPTIMISED_BUILD)  ## a cluster of an earlier commit becomes one of today's under load, and back; FROM=COMMIT
	$(IN_VENV) $(BIN)/python tests/upgrade.py $(FROM)

workflows: $(OPTIMISED_BUILD)  ## 10 000 generated programs under faults, as workflows and as tasks, 1 000 of them on real processes; SEED=7
	$(IN_VENV) $(BIN)/python tests/workflows.py --seed $(SEED)

embeddings: $(OPTIMISED_BUILD)  ## the recipe with a real model, through a kill and a changed file; downloads 90 MB
	$(PIP_INSTALL) --upgrade --target target/embeddings/site-packages onnxruntime tokenizers huggingface_hub
	PYTHONPATH=$(abspath target/embeddings/site-packages) $(BIN)/python tests/embeddings.py

namespaces: $(OPTIMISED_BUILD)  ## hosts that are cut off, far apart, moved, behind tunnels and NAT, at length; needs root
	@$(NEEDS_ROOT)
	$(call debian,ip,iproute2)
	$(call debian,nft,nftables)
	RTTS_MS=1,30,80,200 CALM_S=60 $(PYTEST) -rA tests/python/node/test_namespaces.py tests/python/node/test_real_networks.py

ssh: $(OPTIMISED_BUILD)  ## Cluster.ssh against real sshd on three hosts (namespaces); needs root
	@$(NEEDS_ROOT)
	$(call debian,sshd,openssh-server)
	$(call debian,ip,iproute2)
	$(call debian,nft,nftables)
	$(BIN)/python -m pytest -rA tests/launch/test_ssh.py tests/launch/test_project.py::test_{local,ssh}

slurm: $(OPTIMISED_BUILD)  ## Cluster.slurm against real Slurm on five hosts (namespaces), half an hour; needs root
	@$(NEEDS_ROOT)
	$(call debian,slurmctld,slurm-wlm munge)
	$(call debian,ip,iproute2)
	$(BIN)/python -m pytest -rA tests/launch/test_slurm.py tests/launch/test_project.py::test_slurm

NEEDS_ROOT = test "$$(id -u)" = 0 || { echo "the suite $@ needs root, to make network namespaces"; exit 1; }

# --- only by name ---

advisories: $(TOOLS)/.installed  ## no crate has a known vulnerability or was withdrawn; needs the internet
	$(CARGO) deny --locked check advisories

versions: $(VENV)/.zig  ## wheels, tests and notebooks on each Python; VERSIONS="3.10 3.13" chooses
	$(IN_VENV) $(BIN)/python tests/versions.py $(VERSIONS)

sdist: $(VENV)/.maturin  ## the source distribution is installed and tested outside of the checkout
	rm -rf target/sdist
	$(IN_VENV) maturin sdist --out target/sdist
	outside=$$(mktemp -d); trap 'rm -rf "$$outside"' EXIT; \
	cp target/sdist/*.tar.gz tests/python/systems/test_everywhere.py tests/support/guest_tasks.py "$$outside"; \
	$(SDIST_PYTHON) -m venv "$$outside/env"; cd "$$outside"; \
	env/bin/pip install --quiet ./*.tar.gz matplotlib pytest; \
	env/bin/python -c 'from hustings._core import OPTIMISED; assert OPTIMISED'; \
	env/bin/python -m pytest -o markers=slow test_everywhere.py

soak: $(OPTIMISED_BUILD)  ## 25 minutes: kills, restarts, new voters, values up to 20 MB; SOAK="--seconds 60"
	$(BIN)/python benches/soak.py --seed $(SEED) --out target/bench $(SOAK)

sim-hours: $(OPTIMISED_BUILD)  ## schedules and waiting tasks for HOURS=10000 simulated hours of faults; SEED=7
	$(BIN)/hustings sim --hours $(or $(HOURS),10000) --seed $(SEED)

sim-values:  ## large values in a small store for HOURS=1000 simulated hours of faults and rolling restarts; SEED=7
	$(CARGO) bench --locked --bench value_hours -- $(SEED) $(or $(HOURS),1000)

fuzz:  ## an hour: decoders and recovery get random bytes; needs nightly Rust and cargo-fuzz; FUZZ=60 seconds each
	for target in decoders recovery; do \
	$(CARGO) +nightly fuzz run --fuzz-dir tests/fuzz $$target -- -max_total_time=$(FUZZ) -max_len=4096; done
