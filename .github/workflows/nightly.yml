# Looks for new faults with each day's seeds and order. No merge or release waits for it.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  tests:
    runs-on: ubuntu-latest
    timeout-minutes: 360
    env:
      UV_TORCH_BACKEND: cpu
      TEST_REQUIRE_SANDBOX: "1" # The tests of the hooks fail instead of being skipped.
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # The tests of upgrades take earlier releases from the history.
          persist-credentials: false
      - uses: ./.github/actions/set-up-tests
      - run: make test-nightly
