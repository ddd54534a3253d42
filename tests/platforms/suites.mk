# Other systems on a Linux x86-64 machine: part of tests/suites/suites.mk. The suites install what they need below $(CROSS),
# and Debian's packages. They need micromamba, for a Rust with the source of its library and a Python for Windows.

CROSS := $(abspath target/cross)
# The newest that we could install from conda-forge. It is older than `rust-version`, so these suites ignore that,
# and the source uses no feature that this version lacks.
CROSS_RUST ?= 1.96.0
CROSS_FLAGS := --locked --ignore-rust-version --features abi3
IN_CROSS = $(IN_VENV) env PATH="$(CROSS)/rust/bin:$(abspath $(BIN)):$$PATH" CARGO_TARGET_DIR=$(CROSS)/build

# $(call cross_wheel,TARGET,FOLDER,PROFILE): the wheel for Python 3.11 and later. No library is prebuilt for the target.
cross_wheel = rm -rf $(2) && $(IN_CROSS) RUSTC_BOOTSTRAP=1 maturin build -Z build-std --profile $(3) \
	$(CROSS_FLAGS) --target $(1) --auditwheel skip --compatibility linux --out $(2)
# $(call guest_packages,PLATFORMS,FOLDER,PACKAGES): installs for the Python 3.11 of another system.
guest_packages = $(PIP_INSTALL) --upgrade --only-binary :all: \
	--python-version 3.11 $(1:%=--platform %) --target $(2) $(3)
# pip chooses dependencies by its own Python, which needs no typing_extensions.
GUEST_PACKAGES := cloudpickle psutil tqdm matplotlib pytest pytest-asyncio pytest-timeout typing_extensions
GUEST_TESTS := -m pytest -v -p no:cacheprovider --timeout 900 --timeout-method thread \
	tests/python/systems/test_everywhere.py
WITH_LINUX_NODES = target/python/3.11/bin/python tests/platforms/with_linux_nodes.py

.PHONY: macos portable arm64 windows linux-nodes

# Functions that travel by value need the guest's version of Python.
linux-nodes:
	$(MAKE) target/python/3.11/.built

$(CROSS)/rust/.done:
	$(call conda_forge,$(@D),$(patsubst %,%=$(CROSS_RUST),rust rust-src rust-std-aarch64-apple-darwin))
	touch $@

# --- macOS ---

macos: $(VENV)/.zig $(CROSS)/rust/.done  ## 3 min: cargo check and clippy for macOS on arm64; nothing is run
	$(PIP_INSTALL) cargo-zigbuild
	$(IN_CROSS) cargo-zigbuild clippy --workspace $(CROSS_FLAGS) --target aarch64-apple-darwin -- -D warnings
	$(IN_CROSS) cargo-zigbuild check --workspace $(CROSS_FLAGS) --target aarch64-apple-darwin

portable: $(OPTIMISED_BUILD)  ## 6 min: the short tests (full: all) under Linux, with the implementations that macOS uses
	HUSTINGS_PLATFORM=macos $(MAKE) test TESTS=$(call size,short,all)

# --- Linux on arm64 ---

ARM := $(CROSS)/arm64
ARM_PLATFORMS := linux_aarch64 manylinux2014_aarch64 manylinux_2_28_aarch64
ARM_SITE := $(ARM)/root/usr/local/lib/python3.11/dist-packages
ARM_APT = apt-get -qq -o APT::Architecture=arm64 -o APT::Architectures=arm64 -o Dir::State=$(ARM)/state \
	-o Dir::State::status=$(ARM)/state/status -o Dir::Cache=$(ARM)/cache -o Dir::Etc::sourceparts=$(ARM)/sources

# Debian 12's Python is unpacked, not installed. Other sources of this machine may have no packages for arm64.
$(ARM)/.python: | $(BIN)/python
	mkdir -p $(ARM)/{state/lists/partial,cache/archives/partial,sources,root}
	touch $(ARM)/state/status
	for file in /etc/apt/sources.list.d/debian.*; do ! test -f $$file || cp $$file $(ARM)/sources; done
	$(ARM_APT) update
	$(ARM_APT) install --yes --download-only --no-install-recommends python3.11 libgcc-s1 libstdc++6
	for package in $(ARM)/cache/archives/*.deb; do dpkg -x $$package $(ARM)/root; done
	$(call guest_packages,$(ARM_PLATFORMS),$(ARM_SITE),$(GUEST_PACKAGES))
	touch $@

arm64: linux-nodes $(CROSS)/rust/.done $(ARM)/.python  ## 9 min: a wheel for Linux on arm64, tested under qemu
	$(call debian,qemu-aarch64,qemu-user)
	$(call debian,aarch64-linux-gnu-gcc,gcc-aarch64-linux-gnu libc6-dev-arm64-cross)
	export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc; \
	$(call cross_wheel,aarch64-unknown-linux-gnu,$(ARM)/wheel,optimised)
	$(call guest_packages,$(ARM_PLATFORMS),$(ARM_SITE),--no-deps $(ARM)/wheel/*.whl)
	$(WITH_LINUX_NODES) tests/platforms/with_qemu $(ARM)/root $(ARM)/root/usr/bin/python3.11 $(GUEST_TESTS)

# --- Windows ---

WINDOWS := $(CROSS)/windows
WINDOWS_SITE := $(WINDOWS)/python/Lib/site-packages
# numpy needs the C library that comes with Python.
IN_WINE = env WINEPREFIX=$(WINDOWS)/wine WINEDEBUG=-all WINEDLLOVERRIDES='mscoree,mshtml=;ucrtbase=n,b'

$(WINDOWS)/.python: tests/platforms/process_prng.c | $(BIN)/python $(CROSS)/rust/.done
	$(call debian,wine,wine wine64)
	$(call debian,x86_64-w64-mingw32-gcc,gcc-mingw-w64-x86-64-win32)
	$(call conda_forge,$(WINDOWS)/python,--platform win-64 python=3.11)
	$(call guest_packages,win_amd64,$(WINDOWS_SITE),$(GUEST_PACKAGES) colorama)
	$(IN_WINE) wineboot --init
	$(IN_WINE) wine winecfg -v win10
	x86_64-w64-mingw32-gcc -shared $< -ladvapi32 -o $(WINDOWS)/wine/drive_c/windows/system32/bcryptprimitives.dll
	touch $@

windows: linux-nodes $(CROSS)/rust/.done $(WINDOWS)/.python  ## 5 min: a wheel for Windows, tested under Wine
	$(call cross_wheel,x86_64-pc-windows-gnu,$(WINDOWS)/wheel,dev)
	$(call guest_packages,win_amd64,$(WINDOWS_SITE),--no-deps $(WINDOWS)/wheel/*.whl)
	@# Python under Wine needs pipes as its standard streams.
	@# Wine 8 names the process of a socket only once that process has written to it, and no Wine names one of Linux.
	true | $(WITH_LINUX_NODES) $(IN_WINE) HUSTINGS_ALLOW_USERS=any wine $(WINDOWS)/python/python.exe $(GUEST_TESTS) 2>&1 | cat
