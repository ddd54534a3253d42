# A tag such as v0.1.0 is a release: it is built, tested on all systems, and published on PyPI with its manual.
# Pushes to main, pull requests and manual runs do the same without publishing, and without the long suites unless the
# run is manual. CONTRIBUTING.md has the set-up.
name: release

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
      - name: The tag is the version
        if: github.ref_type == 'tag'
        run: grep --line-regexp --fixed-strings "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: rustup update stable
      - run: .ci/run
      - run: make suite NAME=advisories

  # The suites arm64 and windows emulate systems that test-wheels has for real.
  suites:
    if: github.ref_type == 'tag' || github.event_name == 'workflow_dispatch'
    strategy:
      fail-fast: false
      matrix:
        suite:
          [exhaustive, values, exits, leadership, restarts, cloudpickle, otel, upgrade, workflows, namespaces, ssh, slurm,
           embeddings, limits, portable]
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: rustup update stable
      - name: The suite, as root for its network namespaces
        env:
          SUITE: ${{ matrix.suite }}
        run: sudo --preserve-env env PATH="$PATH" make programs suite NAME="$SUITE" FULL=1

  # .ci/run repeats only the tests that depend on the version.
  versions:
    if: github.ref_type == 'tag' || github.event_name == 'workflow_dispatch'
    strategy:
      fail-fast: false
      matrix:
        python: ["3.10", "3.11", "3.12", "3.13", "3.14", "3.15"]
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: ${{ matrix.python }}
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: rustup update stable
      - name: All tests, as root for their network namespaces
        env:
          VERSIONS: ${{ matrix.python }}
        run: sudo --preserve-env env PATH="$PATH" make programs suite NAME=versions FULL=1

  linux-wheels:
    strategy:
      matrix:
        os: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.os }}
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: |
            3.10
            3.11
      - run: rustup update stable
      - run: python tests/release/readme.py
      - run: |
          make wheels VERSIONS="3.10 3.11"
          mkdir dist && cp target/versions/wheels/*/*.whl dist
      - uses: actions/upload-artifact@v7
        with:
          name: dist-${{ matrix.os }}
          path: dist

  other-wheels:
    strategy:
      matrix:
        os: [macos-15, macos-15-intel, windows-2025]
        python: ["3.10", "3.11"]
    runs-on: ${{ matrix.os }}
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: ${{ matrix.python }}
      - run: rustup update stable --no-self-update
      - run: python tests/release/readme.py
      - name: Build; the wheel for 3.11 serves all later versions
        env:
          FEATURES: ${{ matrix.python == '3.10' && 'python' || 'abi3' }}
        run: |
          python -m pip install 'maturin>=1.17,<2'
          maturin build --profile dist --locked --interpreter python --features "$FEATURES" --out dist
      - uses: actions/upload-artifact@v7
        with:
          name: dist-${{ matrix.os }}-${{ matrix.python }}
          path: dist

  sdist:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.14t"
      - run: rustup update stable
      - run: python tests/release/readme.py
      - run: make suite NAME=sdist
      - uses: actions/upload-artifact@v7
        with:
          name: dist-source
          path: target/sdist

  test-wheels:
    needs: [linux-wheels, other-wheels]
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-24.04, ubuntu-24.04-arm, macos-15, macos-15-intel, windows-2025]
        python: ["3.10", "3.11", "3.12", "3.13", "3.14", "3.15"]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: ${{ matrix.python }}
      - uses: actions/download-artifact@v8
        with:
          pattern: dist-${{ matrix.os }}*
          merge-multiple: true
          path: dist
      - run: |
          python -m pip install --no-index --no-deps --only-binary :all: --find-links dist hustings
          python -m pip install 'hustings[viz]' 'pytest>=9.2' pytest-asyncio pytest-timeout
          python -m pytest --timeout-method thread tests/python/systems/test_everywhere.py

  site:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
      - run: make site
      - uses: actions/upload-pages-artifact@v5
        with:
          path: target/site/html

  publish:
    if: github.event_name == 'push' && github.ref_type == 'tag'
    needs: [tests, suites, versions, sdist, test-wheels, site]
    runs-on: ubuntu-24.04
    environment: pypi
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: dist-*
          merge-multiple: true
          path: dist
      - uses: pypa/gh-action-pypi-publish@release/v1

  publish-site:
    needs: publish
    runs-on: ubuntu-24.04
    environment: github-pages
    permissions:
      id-token: write
      pages: write
    steps:
      - uses: actions/deploy-pages@v5
