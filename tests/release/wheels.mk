# The wheels that are published: part of the Makefile. Only they are optimised as a whole program, and by a profile.

PROFILE := target/profile/typical.profdata
HOST = $$(rustc -vV | sed -n 's/^host: //p')
PROFDATA = $$(rustc --print sysroot)/lib/rustlib/$(HOST)/bin/llvm-profdata
ABI3 = $$($(BIN)/python -c 'import sys; print("--features abi3" if sys.version_info >= (3, 11) else "")')

wheels: $(VENV)/.zig $(PROFILE)  ## wheels for machines without Rust, old ones too: target/versions/wheels
	$(IN_VENV) RUSTFLAGS=-Cprofile-use=$(abspath $(PROFILE)) $(BIN)/python tests/suites/versions.py --only-build $(VERSIONS)

# The profile says what runs often in typical work. It is recorded by a build that counts, best on a quiet machine. It
# applies only to unchanged functions in a build with the same features and target: the wheel for Python 3.11 and later.
$(PROFILE): tests/release/training.py $(SOURCES) | $(VENV)/.maturin
	if ! test -x $(PROFDATA) && command -v rustup >/dev/null; then rustup component add llvm-tools; fi
	@test -x $(PROFDATA) || { echo "$(PROFDATA) is missing; use https://rustup.rs or give PROFDATA="; exit 1; }
	rm -rf $(@D)
	$(IN_VENV) RUSTFLAGS=-Cprofile-generate=$(CURDIR)/$(@D)/counts CARGO_TARGET_DIR=$(@D)/build \
	$(BIN)/maturin build --profile dist --locked --target $(HOST) $(ABI3) --out $(@D)/wheel
	$(PIP_INSTALL) --target $(@D)/package $(@D)/wheel/hustings-*.whl
	rm -rf $(@D)/counts
	LLVM_PROFILE_FILE=$(CURDIR)/$(@D)/counts/%p.profraw \
	PYTHONPATH=$(CURDIR)/$(@D)/package $(BIN)/python tests/release/training.py
	$(PROFDATA) merge --failure-mode=all -o $@ $(@D)/counts/*.profraw
	rm -rf $(@D)/build $(@D)/counts $(@D)/package $(@D)/wheel
