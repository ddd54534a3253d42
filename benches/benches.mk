# `make bench` runs the benchmarks of docs/performance.md, and `make bench NAME=sim` one. They need a quiet machine.

include tests/make/environment.mk

OUT ?= target/bench
# The interpreter of another build of hustings, for `builds`.
BEFORE ?=
# The commits that `release` compares with: the last release, and the one before it.
RELEASES ?= 8a7f0771 0262f728

# What is measured is the build that `pip install .` makes. Each peer has an environment of its own.
PEERS := target/peers
INSTALLED := $(PEERS)/installed/.built
MEASURE := $(PEERS)/installed/bin/python
BESIDE := $(MEASURE) benches/peers/peers.py --out $(OUT)

ALL := tasks tiny kill failover slow leadership values machines workflows coroutines cache footprint
.PHONY: all $(ALL) release builds page check sim makespan fairness policies runners

all: $(ALL)

tasks: $(INSTALLED) $(patsubst %,$(PEERS)/%/.done,ray dask celery)  ## empty tasks beside pools, Ray, Dask and Celery; the chart
	$(call debian,redis-server,redis-server)
	$(BESIDE) tasks --rounds 3
	$(MEASURE) benches/peers/peer_chart.py $(OUT)/peers_tasks.json $(OUT)/peers.png

tiny: $(INSTALLED) $(PEERS)/ray/.done  ## a map of tiny calls beside joblib; a stencil beside Ray
	$(MEASURE) -m pip install --quiet joblib
	$(MEASURE) benches/costs/tiny_calls.py map skewed stencil --ray $(PEERS)/ray/bin/python

kill: $(INSTALLED) $(patsubst %,$(PEERS)/%/.done,ray dask celery)  ## what the same systems lose when a process is killed
	$(call debian,redis-server,redis-server)
	$(BESIDE) kill

failover: $(INSTALLED)  ## leaders are killed, frozen and cut off, beside plain Raft
	$(MEASURE) benches/elections/full_failover.py
	$(MEASURE) benches/elections/election.py --out $(OUT)

slow: $(INSTALLED) $(PEERS)/etcd/bin/etcd  ## failover with slow disks, proxies and throttled voters, beside etcd; the chart
	$(call debian,strace,strace)
	PATH="$(abspath $(PEERS)/etcd/bin):$$PATH" $(MEASURE) benches/slow_voters/voters.py --out $(OUT)
	$(MEASURE) benches/slow_voters/chart.py $(OUT)/slow.json $(OUT)/slow.png

leadership: $(INSTALLED)  ## from the SIGKILL of a leadership's holder to its successor, beside etcd
	$(call debian,etcd,etcd-server etcd-client)
	$(MEASURE) benches/elections/leadership.py

values: $(INSTALLED) $(PEERS)/ray/.done  ## large values beside Ray
	for section in chain distinct; do $(BESIDE) $$section --systems hustings-local,hustings-pickle,ray --rounds 3; done

machines: $(INSTALLED) $(TOOLS)/.installed  ## a broadcast, and a pipeline with and without S3, on limited links; needs root
	$(call debian,ip,iproute2)
	$(MEASURE) benches/scale/many_machines.py

workflows: $(INSTALLED) $(PEERS)/dbos/.done  ## steps a second beside DBOS on PostgreSQL
	$(call debian,pg_ctlcluster,postgresql)
	$(MEASURE) benches/workflows/workflows.py --dbos $(PEERS)/dbos/bin/python --rounds 3

coroutines: $(INSTALLED) $(PEERS)/coroutines/.done  ## tasks that wait, beside TaskIQ and SAQ on Redis
	$(call debian,redis-server,redis-server)
	$(MEASURE) benches/costs/coroutines.py --peers $(PEERS)/coroutines/bin/python

cache: $(INSTALLED)  ## a second run of cached calls beside joblib.Memory
	$(MEASURE) -m pip install --quiet joblib
	$(MEASURE) benches/costs/cache.py

footprint: $(INSTALLED)  ## import, --help, first result, idle memory and processor
	$(MEASURE) benches/costs/footprint.py --out $(OUT)

# --- only by name ---

release: $(INSTALLED) $(VENV)/.maturin $(PEERS)/ray/.done  ## counts and times of empty and cached tasks beside earlier releases, which it builds; then tiny calls
	$(MEASURE) -m pip install --quiet joblib
	@# A bound that is missed does not hide the other figures.
	code=0; pythons=$$(for commit in $(RELEASES); do $(BIN)/python tests/suites/releases.py $$commit | tail -n 1 || exit; done); \
	for python in $$pythons; do echo "$$python, for comparison:"; $$python benches/costs/whole_path.py || true; done; \
	echo "this build:"; $(MEASURE) benches/costs/whole_path.py || code=1; \
	$(MEASURE) benches/costs/release.py $$pythons || code=1; \
	$(MEASURE) benches/costs/tiny_calls.py map stencil --rounds 5 --ray $(PEERS)/ray/bin/python && exit $$code

builds: $(INSTALLED)  ## empty tasks and their round trip beside another build; BEFORE=PYTHON
	$(BESIDE) tasks --systems hustings --rounds 9 $(if $(BEFORE),--before $(BEFORE))

page: $(INSTALLED)  ## the cost of an open page with 900 000 tasks; needs chromium
	$(MEASURE) -m pip install --quiet playwright
	$(MEASURE) benches/costs/open_page.py

check: $(INSTALLED)  ## `hustings check` with 10 000 waiting workflows
	$(MEASURE) benches/workflows/check.py

sim: $(INSTALLED)  ## a simulated day of noise, voters at a distance, and the simulator's speed
	for section in calm speed places; do $(MEASURE) benches/elections/simulated_elections.py $$section --out $(OUT); done

makespan: $(INSTALLED)  ## how near assignment and stealing come to the optimum, simulated; the leader's time
	for section in simulated online; do $(MEASURE) benches/scheduling/makespan.py $$section --out $(OUT); done
	$(CARGO) bench --locked --bench leader

fairness: $(INSTALLED)  ## the order of tasks, the shares of clients, the waits of wide tasks; the chart
	for section in simulated real; do $(MEASURE) benches/scheduling/fairness.py $$section --out $(OUT); done

policies: $(INSTALLED)  ## a placement policy in Python beside the built-in one, simulated
	$(MEASURE) benches/scheduling/policies.py

runners: $(INSTALLED)  ## seven ways to take a runner down: heartbeats, outcomes, replacement; needs root
	$(MEASURE) benches/faults/runner_deaths.py --out $(OUT)

$(INSTALLED): $(SOURCES) $(shell find python -name '*.py')
	$(PYTHON) -m venv $(@D)
	env -u RUSTFLAGS -u PIP_COMPILE $(MEASURE) -m pip install --quiet '.[viz]'
	touch $@

$(PEERS)/etcd/bin/etcd:
	$(call conda_forge,$(abspath $(PEERS)/etcd),etcd)

PACKAGES_ray := ray numpy
PACKAGES_dask := distributed numpy
PACKAGES_celery := 'celery[redis]'
PACKAGES_coroutines := taskiq taskiq-redis saq hiredis

$(PEERS)/%/.done:
	$(PYTHON) -m venv $(@D)
	$(@D)/bin/pip install --quiet $(or $(PACKAGES_$*),$*)
	touch $@
