# The set-up that Makefile, tests/suites/suites.mk and benches/benches.mk share. All run in the top folder.

PYTHON ?= python3
VENV ?= .venv
CARGO ?= cargo
SEED ?= 7
VERSIONS ?= 3.10 3.11 3.12 3.13 3.14 3.15

SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DELETE_ON_ERROR:
# The tests start hundreds of interpreters. Each would compile the package again if none may keep the bytecode.
unexport PYTHONDONTWRITEBYTECODE
# Most modules that are installed are never imported: Python compiles those that are.
export PIP_COMPILE := no
export PIP_DISABLE_PIP_VERSION_CHECK := 1

# Programs from conda-forge are installed here.
TOOLS := $(abspath target/tools)
export PATH := $(PATH):$(TOOLS)/bin:/usr/sbin

BIN := $(VENV)/bin
SOURCES := Cargo.toml Cargo.lock build.rs pyproject.toml $(shell find src proto -type f)
# maturin and pip must see our environment, whichever one is active.
IN_VENV := env -u CONDA_PREFIX -u PYTHONHOME -u PYTHONPATH VIRTUAL_ENV=$(abspath $(VENV)) PATH="$(abspath $(BIN)):$$PATH"
PIP_INSTALL := $(BIN)/python -m pip install --quiet
PYTEST := $(IN_VENV) $(BIN)/python -m pytest
# Most tests wait for nodes much of the time, so there are more test processes than cores.
JOBS ?= 4
IN_PARALLEL = --numprocesses $(JOBS) --dist loadfile --no-loadscope-reorder
# A test program or the bindings need no optimisation themselves, which saves four fifths of their compilation.
ON_OPTIMISED_LIBRARIES := --profile optimised \
	$(patsubst %,--config profile.optimised.package.hustings.%,opt-level=0 debug-assertions=true)
# How the extension of the target `optimised` is built.
OPTIMISED_FLAGS ?= --profile optimised
# With the least `limits.payload_bytes`, ordinary tests take the path of large values.
ALL_LARGE := HUSTINGS_LIMITS__PAYLOAD_BYTES=16

# $(call apt_install,PACKAGES): no service of theirs is used.
apt_install = { sudo=$$(test "$$(id -u)" = 0 || echo sudo); $$sudo apt-get update -qq && \
	$$sudo env DEBIAN_FRONTEND=noninteractive apt-get install -qq -y --no-install-recommends $(1) >/dev/null; }
# $(call debian,PROGRAM,PACKAGES): installs Debian's packages, unless the program is there.
debian = command -v $(1) >/dev/null || $(call apt_install,$(2))
# $(call conda_forge,FOLDER,PACKAGES)
conda_forge = command -v micromamba >/dev/null || { echo "micromamba is missing; see https://mamba.readthedocs.io"; exit 1; }; \
	micromamba create --quiet --yes --override-channels --channel conda-forge --prefix $(1) $(2)

$(TOOLS)/.installed: tests/make/environment.mk
	$(call conda_forge,$(TOOLS),kubernetes-helm cargo-deny actionlint shellcheck biome seaweedfs)
	touch $@

$(BIN)/python:
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 10))' || \
	{ echo "$(PYTHON) is missing or older than 3.10; choose another: make PYTHON=python3.12 ..."; exit 1; }
	@$(CARGO) --version >/dev/null || { echo "cargo is missing; install Rust from https://rustup.rs"; exit 1; }
	@# The crates are fetched meanwhile. If that fails, the build tries again and says why it cannot.
	$(CARGO) fetch --locked --quiet 2>/dev/null & $(PYTHON) -m venv $(VENV) && wait

$(VENV)/.maturin: $(BIN)/python pyproject.toml
	$(PIP_INSTALL) "$$(sed -n 's/^requires = \["\(maturin[^"]*\)"\]$$/\1/p' pyproject.toml)"
	touch $@

# Links wheels for older C libraries than that of this machine.
$(VENV)/.zig: $(VENV)/.maturin
	$(PIP_INSTALL) ziglang
	touch $@

# $(call install_extras,EXTRAS)
install_extras = $(BIN)/python tests/make/extras.py $(1) | $(PIP_INSTALL) -r /dev/stdin

# $(call develop,FLAGS): builds the extension into $(VENV). While the compiler leaves a core free, pip fetches what the
# demo needs, and matplotlib makes its caches. If pip fails, the last command tries again, and says why it cannot.
define develop
	rm -f $(VENV)/.built $(VENV)/.optimised
	$(IN_VENV) $(BIN)/maturin develop --skip-install $(1) --locked & build=$$!; \
	nice -n 19 $(SHELL) -c '$(call install_extras,viz) && $(BIN)/python -c "import matplotlib.pyplot"' || true; wait $$build
	$(IN_VENV) PIP_QUIET=1 $(BIN)/maturin develop $(1) --locked --extras viz
endef

# `pip install .` replaces the link to this checkout by a copy, which later edits would not reach.
.PHONY: unlinked
BUILD_INPUTS := $(VENV)/.maturin $(SOURCES) $(if $(wildcard $(VENV)/lib/*/site-packages/hustings.pth),,unlinked)

# Any build of the current sources: an optimised one stays until they change.
$(VENV)/.built: $(BUILD_INPUTS)
	$(call develop,--profile dev)
	touch $@

$(VENV)/.optimised: $(BUILD_INPUTS)
	$(call develop,$(OPTIMISED_FLAGS))
	touch $(VENV)/.built $@

$(VENV)/.test-packages: $(BIN)/python pyproject.toml
	$(call install_extras,dev all)
	touch $@

ANY_BUILD := $(VENV)/.built $(VENV)/.test-packages
OPTIMISED_BUILD := $(VENV)/.optimised $(VENV)/.test-packages
