name: ci

on: [push, pull_request]

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    container:
      image: debian:12
      options: --privileged --init  # benches need network namespaces
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends build-essential ca-certificates git npm python3-venv
      - uses: actions/checkout@v7
      - uses: mamba-org/setup-micromamba@v3  # for conda-forge's MicroPython
        with: {micromamba-binary-path: /usr/local/bin/micromamba, init-shell: none}
      - run: bash .ci/run
