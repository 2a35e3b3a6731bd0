# Looks for new bugs by changing the seeds and test order daily. It does not block merges or releases.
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
      TEST_REQUIRE_SANDBOX: "1" # Fail the hook tests instead of skipping them.
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # The upgrade tests check out earlier releases.
          persist-credentials: false
      - uses: ./.github/actions/set-up-tests
      - run: make test-nightly
