name: nightly

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    runs-on: ubuntu-latest
    timeout-minutes: 360
    container:
      image: debian:12
      options: --privileged --init  # benches need network namespaces, and the test against ext4 a loop device
    env:
      CI: "true"  # a test whose tool is missing fails instead of being skipped
      PICO_IMAGE_URL: ${{ vars.PICO_IMAGE_URL }}  # optional: MicroPython's UF2 for RPI_PICO
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends build-essential ca-certificates curl git npm python3-venv
      - uses: actions/checkout@v7
      - uses: mamba-org/setup-micromamba@v3  # for conda-forge's MicroPython
        with: {micromamba-binary-path: /usr/local/bin/micromamba, init-shell: none}
      - if: vars.PICO_IMAGE_URL != ''
        run: |
          curl --fail --location --output "$RUNNER_TEMP/pico.uf2" "$PICO_IMAGE_URL"
          echo "IMAGE=$RUNNER_TEMP/pico.uf2" >> "$GITHUB_ENV"
      - run: make nightly
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: runs
          path: |
            runs
            !runs/**/lab
            !runs/**/resume
