name: CI

on:
  push:
    branches: [main]
    tags: ["*"]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  UV_TORCH_BACKEND: cpu

jobs:
  tests:
    name: Tests (${{ matrix.part }})
    if: github.ref_type != 'tag'
    runs-on: ubuntu-latest
    timeout-minutes: 90 # .ci/run starts no slow tests after 82 minutes.
    strategy:
      fail-fast: false
      matrix:
        part: [units, servers, others]
    env:
      TEST_REQUIRE_SANDBOX: "1" # Fail the hook tests instead of skipping them.
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # The upgrade tests check out earlier releases.
          persist-credentials: false
      - uses: ./.github/actions/set-up-tests
      - run: bash .ci/run ${{ matrix.part }}

  release:
    name: The release's run
    if: github.ref_type == 'tag'
    runs-on: ubuntu-latest
    timeout-minutes: 240
    env:
      TEST_REQUIRE_SANDBOX: "1"
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/set-up-tests
      - run: make check test-release

  containers:
    name: Servers in Docker
    runs-on: ubuntu-latest
    timeout-minutes: 180
    env:
      TEST_REQUIRE_SANDBOX: "1"
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/set-up-tests
      - run: make test-containers

  image:
    name: Image and Compose on ${{ matrix.os }}
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-24.04, ubuntu-24.04-arm]
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: docker build -f deploy/Dockerfile -t mnemolog .
      - run: docker run --rm --network none -v "$PWD:/src:ro" mnemolog python /src/.ci/readme_programs.py
      - run: docker compose -f deploy/compose.yaml up --build --wait
      - run: docker compose -f deploy/compose.yaml run --rm --build demo
      - if: failure()
        run: docker compose -f deploy/compose.yaml logs

  folder:
    name: A folder on ${{ matrix.os }}, Python ${{ matrix.python }}
    runs-on: ${{ matrix.os }}
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        include:
          - {os: windows-latest, python: "3.12"}
          - {os: macos-latest, python: "3.11"}
          - {os: ubuntu-latest, python: "3.14"}
    defaults:
      run:
        shell: bash
    steps:
      - run: git config --global core.autocrlf false # The tests compare stored files byte by byte.
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - name: Install the wheel, and remove the sources that would hide it
        run: |
          python -m pip wheel --no-deps --wheel-dir dist .
          python -m pip install "$(echo dist/*.whl)[embedded]"
          rm -r mnemolog producers projections workers
      - run: mnemolog models get
      - run: python .ci/readme_programs.py
      - name: Install what the tests import
        run: >-
          python -m pip install --constraint constraints.txt
          aiokafka gevent httpx hypothesis langgraph-checkpoint pytest pytest-timeout pytest-xdist redis
      - name: Run the folder's quick tests; the last lines say what was skipped, and why
        run: python -m pytest @.ci/folder-tests -m "not slow"
