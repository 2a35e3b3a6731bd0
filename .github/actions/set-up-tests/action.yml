name: Set up the tests
description: Installs what `.ci/programs` and the tests of servers need.

runs:
  using: composite
  steps:
    - uses: actions/setup-python@v6
      with:
        python-version: "3.11"
    - uses: actions/setup-java@v5 # Kafka runs on it.
      with:
        distribution: temurin
        java-version: "17"
    - uses: mamba-org/setup-micromamba@v3 # .ci/programs installs Kvrocks, llama.cpp and Node from conda-forge.
      with:
        init-shell: none
    - shell: bash
      run: sudo apt-get update && sudo apt-get install --yes --no-install-recommends redis-server prometheus jq
    - name: Allow the namespaces in which hooks are tested
      shell: bash
      run: sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0
