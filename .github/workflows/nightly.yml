# Looks for new failures every night. The log names the command that repeats each one.
name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    # The histories come from Debian's build of ZooKeeper's client, which needs root to install.
    runs-on: ubuntu-latest
    container:
      # The suites expect ZooKeeper 3.8.0, which is that of Debian 12.
      image: rust:1.100-bookworm
      # Each server gets a network namespace.
      options: --cap-add SYS_ADMIN --cap-add NET_ADMIN --security-opt apparmor=unconfined
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v7
      - run: apt-get update && apt-get install -y python3-pip
      - run: .ci/run nightly
        env:
          NIGHTLY_SCALE: 10
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: failures
          path: |
            target/fuzz-runs/*/failures
            target/linearizability/failed-*
            target/upstream
