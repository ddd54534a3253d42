# Everything a person types. `make` alone lists it. Needs Python >= 3.10, a Rust toolchain and a C compiler; each
# target does the rest of the set-up itself, in $(VENV), and skips what is done.

PYTHON ?= python3
VENV ?= .venv
CARGO ?= cargo
SEED ?= 7
SECONDS ?= 120
HOURS ?= 10000
VALUE_HOURS ?= 1000
OUT ?= target/bench
SOAK ?=
# The interpreter of another build of hustings, which bench-peers compares with this one.
BEFORE ?=
FUZZ ?= 1800
VERSIONS ?= 3.10 3.11 3.12 3.13 3.14
# An earlier commit whose nodes speak today's protocol.
FROM ?= fe7b21c

SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help
.DELETE_ON_ERROR:
# The tests start hundreds of interpreters. Each would compile the package again if none may keep the bytecode.
unexport PYTHONDONTWRITEBYTECODE
# Most modules that are installed are never imported: Python compiles those that are.
export PIP_COMPILE := no

BIN := $(VENV)/bin
CHECKED := python benches tests docs/site $(wildcard examples)
SOURCES := Cargo.toml Cargo.lock build.rs pyproject.toml $(shell find src proto patches -type f)
# maturin and pip must see our environment, whichever one is active.
IN_VENV := env -u CONDA_PREFIX -u PYTHONHOME -u PYTHONPATH VIRTUAL_ENV=$(abspath $(VENV)) PATH="$(abspath $(BIN)):$$PATH"
PROFILE := target/profile/typical.profdata
IN_RELEASE = $(IN_VENV) RUSTFLAGS=-Cprofile-use=$(abspath $(PROFILE))

# A notebook may take minutes on a busy machine; warnings of the kernel's own packages are not ours. All run at once:
# one waits while another computes.
RUN_NOTEBOOKS = $(IN_VENV) $(BIN)/python -m pytest -o timeout=900 -o filterwarnings=default \
	--numprocesses 4 --nbmake --nbmake-timeout=600 examples/notebooks

# With the least `limits.payload_bytes`, ordinary tests take the path of large values.
ALL_LARGE = $(IN_VENV) HUSTINGS_LIMITS__PAYLOAD_BYTES=16 $(BIN)/python -m pytest
ALL_LARGE_SAMPLE = $(patsubst %,tests/python/%.py,client/test_inputs runner/test_steps client/test_map client/test_failed)

# Rust's tests have no time limit of their own. All together take about three minutes; one that hangs is named.
RUST_TESTS_S ?= 1200
WITH_TIME_LIMIT = --config 'target."cfg(unix)".runner = "timeout --foreground $(RUST_TESTS_S)"'
NAME_UNFINISHED = { print; fflush() } / has been running for / { slow[$$2] } $$3 == "..." { delete slow[$$2] } \
	END { for (name in slow) print "test " name " ... FAILED: no end within RUST_TESTS_S=$(RUST_TESTS_S) seconds" }

# The Rust tests use the optimised libraries that the extension was built from. Most test programs are compiled without
# optimisation, which takes a fifth of the time. Those of the core and the count of instructions need it.
unoptimised = --config profile.quick.package.$(1).opt-level=0 --package $(1)
RUST_SUITES = "--package hustings --package hustings-core --lib --test instructions" \
	"$(call unoptimised,hustings) --test integration" "$(call unoptimised,hustings-node)" "$(call unoptimised,hustings-sim)"

# Each takes half a minute or more, so `make test-slow` runs them instead of `make test`.
SLOW_RUST_TESTS = in_every_order_a_copy_and_its_twin storage::rot::a_flipped_bit_in_a_closed storage::rot::a_file_that_was_cut \
	row_9_partial_partitions row_15_loss_and_delay row_17_a_clock without_a_bug_the_ \
	tasks_keep_their_promises_when_disks_fail a_node_that_was_started_again_has_lost_its_attempts

.PHONY: help demo test test-slow test-core wheels test-versions test-upgrade test-exits test-values test-workflows test-cloudpickle test-otel test-ssh test-slurm verify fix bench bench-election bench-makespan bench-peers bench-sim bench-runners bench-workflows footprint sim sim-hours sim-values notebooks soak netns fuzz clean

help:  ## this list
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "  make %-14s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)
	@echo "  PYTHON=python3.12 chooses the interpreter; VENV=dir another environment"

demo: $(VENV)/.demo  ## five nodes elect, work on real files, lose their leader, finish
	$(BIN)/hustings demo

test: $(VENV)/.installed  ## the tests of Rust and of Python, except those of test-slow
	@# All parts run, so that one run tells all that is wrong. The Python tests wait a lot for nodes: meanwhile the
	@# compiler works on the Rust tests, at the lowest priority. Some of those wait too, so they get a thread more than cores.
	failed=0; \
	(for suite in $(RUST_SUITES); do nice -n 19 $(CARGO) test --profile quick --locked --no-run $$suite || exit; done) & \
	compiler=$$!; \
	$(IN_VENV) $(BIN)/python -m pytest --numprocesses 3 --dist loadfile --no-loadscope-reorder -m "not slow" || failed=1; \
	$(ALL_LARGE) --numprocesses 3 --dist loadfile $(ALL_LARGE_SAMPLE) || failed=1; \
	wait $$compiler || failed=1; \
	for suite in $(RUST_SUITES); do $(CARGO) test --profile quick --locked --no-fail-fast $$suite $(WITH_TIME_LIMIT) -- \
	$(SLOW_RUST_TESTS:%=--skip %) --test-threads $$(($$(getconf _NPROCESSORS_ONLN) + 1)) | awk '$(NAME_UNFINISHED)' || failed=1; done; \
	$(CARGO) test --locked --quiet --manifest-path patches/base2histogram/Cargo.toml \
	--target-dir target || failed=1; \
	exit $$failed

test-slow: $(VENV)/.installed  ## the suites of Dask and joblib, the notebooks, and the tests that take longest
	$(IN_VENV) $(BIN)/python -m pytest --numprocesses 3 -m slow
	$(RUN_NOTEBOOKS)
	$(CARGO) test --profile quick --locked $(call unoptimised,hustings) --test integration -- --ignored simulated_faults
	for suite in $(RUST_SUITES); do $(CARGO) test --profile quick --locked $$suite -- $(SLOW_RUST_TESTS); done

test-core:  ## the tests of the core, without the exhaustive search: the quick check after an edit there
	$(CARGO) test --locked --package hustings-core -- --skip every_order

wheels: $(VENV)/.zig $(PROFILE)  ## wheels for machines without Rust, old ones too: target/versions/wheels
	$(IN_RELEASE) $(BIN)/python tests/versions.py --only-build $(VERSIONS)

test-versions: $(VENV)/.zig  ## wheels, tests and notebooks on each Python found; VERSIONS="3.10 3.13" chooses
	$(IN_VENV) $(BIN)/python tests/versions.py $(VERSIONS)

test-upgrade: $(VENV)/.installed  ## a cluster of an earlier commit becomes one of today's under load, and back; FROM=COMMIT
	$(IN_VENV) $(BIN)/python tests/upgrade.py $(FROM)

test-exits: $(VENV)/.installed  ## 200 scripts that end in every state: no abort, no hang, no process left
	$(IN_VENV) EXIT_ROUNDS=8 $(BIN)/python -m pytest tests/python/client/test_exits.py

test-values: $(VENV)/.installed  ## the Python tests with limits.payload_bytes at its minimum: nearly all values are large
	@# Left out: tests that write gRPC messages by hand, with arguments of more than 16 bytes in them.
	$(ALL_LARGE) --numprocesses 3 --dist loadfile --no-loadscope-reorder \
	$(patsubst %,--ignore tests/python/%.py,client/test_bad_tasks node/test_grpc)

test-workflows: $(VENV)/.installed  ## 10 000 generated workflows under faults, 1 000 of them on real processes; SEED=7
	$(IN_VENV) $(BIN)/python tests/workflows.py --seed $(SEED)

test-cloudpickle: $(VENV)/.installed  ## functions by value with the oldest and the newest cloudpickle; we edit its tuples
	for wanted in cloudpickle==3.0.0 cloudpickle; do folder=$(abspath target)/$${wanted/==/-}; \
	$(BIN)/python -m pip install --disable-pip-version-check --quiet --upgrade --target $$folder $$wanted; \
	$(IN_VENV) PYTHONPATH=$$folder $(BIN)/python -m pytest --numprocesses 3 --dist loadfile tests/python/capture; done

test-otel:  ## the build with the cargo feature otel: lints, and spans of real nodes reach a collector
	$(CARGO) clippy --locked --all-targets --features otel -- -D warnings
	$(CARGO) test --locked --features otel --package hustings --package hustings-node spans

verify: $(VENV)/.installed  ## format, lints, types, stubs, licences, advisories; writes nothing
	$(CARGO) fmt --all --check
	PYO3_PYTHON=$(abspath $(BIN)/python) $(CARGO) clippy --profile quick --locked --all-targets --features python -- -D warnings
	$(BIN)/ruff check --no-cache $(CHECKED)
	$(BIN)/ruff format --no-cache --check $(CHECKED)
	$(BIN)/mypy --cache-dir=/dev/null
	MYPYPATH=python $(BIN)/python -m mypy.stubtest hustings._core
	@if ! $(CARGO) deny --version >/dev/null 2>&1; then \
	echo "SKIPPED licences, bans, sources, advisories: cargo-deny is missing (cargo install cargo-deny --locked)"; \
	else $(CARGO) deny --locked check --hide-inclusion-graph bans licenses sources; \
	if $(CARGO) deny --locked fetch db >/dev/null 2>&1; then $(CARGO) deny --locked check --disable-fetch advisories; \
	else echo "SKIPPED advisories: their database cannot be fetched from here"; fi; fi

fix: $(VENV)/.installed  ## format, apply what the linters can fix, and write docs/reference.md
	$(CARGO) fmt --all
	$(CARGO) clippy --locked --all-targets --fix --allow-dirty --allow-staged
	$(BIN)/ruff check --fix $(CHECKED)
	$(BIN)/ruff format $(CHECKED)
	$(BIN)/python tests/reference.py

bench: $(VENV)/.fast  ## two minutes: leaders of real processes are killed, frozen and replaced; beside plain Raft
	$(BIN)/python benches/election.py --quick --out $(OUT)

bench-election: $(VENV)/.fast  ## the same at length, with pictures; wants a quiet machine
	$(BIN)/python benches/election.py --out $(OUT)

notebooks: $(VENV)/.installed  ## run the notebooks and keep what they show
	$(RUN_NOTEBOOKS) --overwrite

sim: $(VENV)/.installed  ## simulate a cluster in which everything fails now and then; SEED=7 SECONDS=120
	$(BIN)/hustings sim --seed $(SEED) --seconds $(SECONDS) --mtbf 15 --mttr 3 \
	--kinds kill,freeze,partition,one_way,loss,delay,clock,handover

sim-hours: $(VENV)/.fast  ## schedules and waiting tasks for HOURS=10000 virtual hours of faults; SEED=7
	$(BIN)/hustings sim --hours $(HOURS) --seed $(SEED)

sim-values:  ## large values in a small store for VALUE_HOURS=1000 virtual hours of faults and rolling restarts; SEED=7
	$(CARGO) bench --locked --bench value_hours -- $(SEED) $(VALUE_HOURS)

bench-sim: $(VENV)/.fast  ## ten thousand simulated elections, a virtual day of noise, and how fast time passes
	for section in chaos winners calm speed places; do \
	$(BIN)/python benches/simulated_elections.py $$section --out $(OUT); done

bench-makespan: $(VENV)/.fast  ## how near assignment and stealing come to the optimum, simulated and real; and the leader's time
	for section in simulated online real; do $(BIN)/python benches/makespan.py $$section --out $(OUT); done
	$(CARGO) bench --bench leader

bench-runners: $(VENV)/.fast  ## seven ways to take a runner down: heartbeats, outcomes, replacement; wants root
	$(BIN)/python benches/runner_deaths.py --out $(OUT)

bench-workflows: $(VENV)/.fast  ## steps a second beside DBOS; the memory of 100 000 sleeping tasks; wants PostgreSQL
	test -x target/peers/dbos/bin/dbos || { $(PYTHON) -m venv target/peers/dbos && target/peers/dbos/bin/pip install --quiet dbos; }
	$(BIN)/python benches/workflows.py steps --dbos target/peers/dbos/bin/python
	$(BIN)/python benches/workflows.py sleeping

footprint: $(VENV)/.fast $(VENV)/.zig  ## size of the wheel, import, --help, first result, idle memory and processor
	version=$$($(BIN)/python -c 'import sysconfig; print(sysconfig.get_python_version())'); \
	wheel=$$($(IN_RELEASE) $(BIN)/python tests/versions.py --only-build $$version | tail -n 1); \
	$(BIN)/python benches/footprint.py --wheel "$$wheel" --out $(OUT)

PEERS := dask=distributed,numpy ray=ray,numpy celery=celery[redis] taskiq=taskiq,taskiq-redis nats=nats-py hyperqueue=hyperqueue

# The build that `pip install .` makes, without profile-guided optimisation.
INSTALLED := target/peers/installed

$(INSTALLED)/.built: $(SOURCES) $(shell find python -name '*.py')
	test -x $(@D)/bin/python || $(PYTHON) -m venv $(@D)
	env -u RUSTFLAGS $(@D)/bin/python -m pip install --disable-pip-version-check --quiet . numpy
	touch $@

bench-peers: $(VENV)/.fast $(INSTALLED)/.built  ## beside pools, Dask, Ray, Celery, TaskIQ, NATS, HyperQueue: same kill, same work; names what is missing
	for peer in $(PEERS); do dir=target/peers/$${peer%%=*}; packages=$${peer#*=}; test -x $$dir/bin/python || \
	{ $(PYTHON) -m venv $$dir && $$dir/bin/pip install --quiet $${packages//,/ }; } || echo "$$peer: not installed"; done
	$(BIN)/python benches/peers/peers.py kill --systems hustings,hustings-disk,pool,dask,ray,celery --out $(OUT)
	$(BIN)/python benches/peers/peers.py pace --systems hustings,hustings-disk,pool,threads,dask,ray,celery,taskiq,nats --out $(OUT)
	$(BIN)/python benches/peers/peers.py programs --systems hustings,pool,hyperqueue,dask,ray,nats --out $(OUT)
	$(BIN)/python benches/peers/peers.py payloads --systems hustings,pool,dask,ray,nats --out $(OUT)
	$(BIN)/python benches/peers/peers.py latency --systems hustings,pool,dask,ray,nats --out $(OUT)
	for section in chain distinct kept unread; do \
	$(INSTALLED)/bin/python benches/peers/peers.py $$section --out $(OUT); done
	$(INSTALLED)/bin/python benches/peers/peers.py builds --rounds 9 $(if $(BEFORE),--before $(BEFORE)) --out $(OUT)

soak: $(VENV)/.installed  ## 25 minutes: kills, restarts, new voters, values up to 20 MB; is anything lost? SOAK="--seconds 60"
	$(BIN)/python benches/soak.py --seed $(SEED) --out $(OUT) $(SOAK)

netns: $(VENV)/.installed  ## hosts (network namespaces) inside TLS: cut off, far apart, moved, behind tunnels and NAT; wants root
	RTTS_MS=1,30,80,200 CALM_S=60 $(BIN)/python -m pytest -rA tests/python/node/test_namespaces.py \
	tests/python/node/test_real_networks.py

# $(call install,PROGRAM,PACKAGES): Debian's packages, unless the program is there. No service of theirs is used.
install = PATH="$$PATH:/usr/sbin" command -v $(1) >/dev/null || { apt-get update -qq && \
	DEBIAN_FRONTEND=noninteractive apt-get install -qq -y --no-install-recommends $(2); }

test-ssh: $(VENV)/.installed  ## Cluster.ssh against real sshd on three hosts (namespaces), and its start beside Dask's; wants root
	$(call install,sshd,openssh-server)
	$(call install,ip,iproute2)
	$(call install,nft,nftables)
	$(BIN)/python -m pytest -rA tests/launch/test_ssh.py
	test -x target/peers/ssh/bin/dask || { $(PYTHON) -m venv target/peers/ssh && \
	target/peers/ssh/bin/pip install --quiet distributed asyncssh; }
	$(BIN)/python benches/ssh_start.py --dask target/peers/ssh/bin/python

test-slurm: $(VENV)/.installed  ## Cluster.slurm against real Slurm on five hosts (namespaces), ten minutes; wants root
	$(call install,slurmctld,slurm-wlm munge)
	$(call install,ip,iproute2)
	$(BIN)/python -m pytest -rA tests/launch/test_slurm.py

include tests/platforms/targets.mk
include tests/release/targets.mk

fuzz:  ## an hour: decoders and recovery are fed odd bytes; wants nightly Rust and cargo-fuzz; FUZZ=60 seconds each
	for target in decoders recovery; do \
	$(CARGO) +nightly fuzz run --fuzz-dir tests/fuzz $$target -- -max_total_time=$(FUZZ) -max_len=4096; done

clean:  ## remove what was built, the environment included
	$(CARGO) clean
	rm -rf $(VENV) .mypy_cache .ruff_cache .pytest_cache dist
	rm -f python/hustings/_core*.so

$(BIN)/python:
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 10))' || \
	{ echo "$(PYTHON) is missing or older than 3.10; choose another: make PYTHON=python3.12 ..."; exit 1; }
	@$(CARGO) --version >/dev/null || { echo "cargo is missing; install Rust from https://rustup.rs"; exit 1; }
	$(PYTHON) -m venv $(VENV)

$(VENV)/.maturin: $(BIN)/python pyproject.toml
	$(BIN)/python -m pip install --disable-pip-version-check --quiet \
	"$$(sed -n 's/^requires = \["\(maturin[^"]*\)"\]$$/\1/p' pyproject.toml)"
	touch $@

# Links wheels for older C libraries than that of this machine.
$(VENV)/.zig: $(VENV)/.maturin
	$(BIN)/python -m pip install --disable-pip-version-check --quiet ziglang
	touch $@

# The demo and all tests share one build, made in half the time of a release.
$(VENV)/.demo: $(VENV)/.maturin $(SOURCES)
	$(IN_VENV) $(BIN)/maturin develop --profile quick --locked --extras viz
	touch $@

# The same with the tools and everything optional. pip fetches them while the compiler works, and gives way to it; if
# that fails, the second command tries again, and says why it cannot.
$(VENV)/.installed: $(VENV)/.maturin $(SOURCES)
	$(IN_VENV) $(BIN)/maturin develop --skip-install --profile quick --locked & build=$$!; \
	$(BIN)/python tests/extras.py dev all | nice -n 19 $(BIN)/python -m pip install --disable-pip-version-check --quiet \
	-r /dev/stdin || true; wait $$build
	$(IN_VENV) $(BIN)/maturin develop --profile quick --locked --extras dev,all
	touch $(VENV)/.demo $@

# Releases are arranged by what runs often in typical work. That is watched with a build that counts, best on a quiet
# machine. The compiler knows only unchanged functions again, in a build with the same features and target: those of
# the wheel for Python 3.11 and later.
HOST = $$(rustc -vV | sed -n 's/^host: //p')
RELEASE = --release --locked --target $(HOST) \
	$$($(BIN)/python -c 'import sys; print("--features abi3" if sys.version_info >= (3, 11) else "")')
PROFDATA = $$(rustc --print sysroot)/lib/rustlib/$(HOST)/bin/llvm-profdata
$(PROFILE): benches/training.py $(SOURCES) | $(VENV)/.maturin
	if ! test -x $(PROFDATA) && command -v rustup >/dev/null; then rustup component add llvm-tools; fi
	@test -x $(PROFDATA) || { echo "$(PROFDATA) is missing; use https://rustup.rs or give PROFDATA="; exit 1; }
	rm -rf $(@D)
	$(IN_VENV) RUSTFLAGS=-Cprofile-generate=$(CURDIR)/$(@D)/counts CARGO_TARGET_DIR=$(@D)/build \
	$(BIN)/maturin build $(RELEASE) --out $(@D)/wheel
	$(BIN)/python -m pip install --disable-pip-version-check --quiet --target $(@D)/package $(@D)/wheel/hustings-*.whl
	rm -rf $(@D)/counts
	LLVM_PROFILE_FILE=$(CURDIR)/$(@D)/counts/%p.profraw \
	PYTHONPATH=$(CURDIR)/$(@D)/package $(BIN)/python benches/training.py
	$(PROFDATA) merge --failure-mode=all -o $@ $(@D)/counts/*.profraw
	rm -rf $(@D)/build $(@D)/counts $(@D)/package $(@D)/wheel

# What is measured is what users get.
$(VENV)/.fast: $(VENV)/.installed $(PROFILE)
	rm -f python/hustings/_core.*.so  # one for a single version of Python would be preferred to the new one
	$(IN_RELEASE) $(BIN)/maturin develop $(RELEASE) --extras dev,all
	touch $@
