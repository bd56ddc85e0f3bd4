name: ci
on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  run:
    # Runs the same checks that developers run locally, one stage per machine.
    strategy:
      fail-fast: false
      matrix:
        stage: [lint, test, sim, package, full]
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install stable --profile minimal --component clippy,rustfmt --no-self-update
      - uses: actions/setup-node@v7
        if: matrix.stage == 'lint'
        with:
          node-version: 26
      - uses: actions/cache@v6
        with:
          path: |
            ~/.cargo/registry
            target
          key: ci-${{ matrix.stage }}-${{ runner.os }}-${{ hashFiles('**/Cargo.lock') }}
      # The test of the manual's commands needs user namespaces.
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      # The runner lacks valgrind and other tools, and only root can install them.
      - run: sudo .ci/run tools
        if: matrix.stage != 'lint' && matrix.stage != 'package'
      - run: .ci/run ${{ matrix.stage }}

  zookeeper:
    # The differential test needs Debian's build of ZooKeeper, and root to install it.
    runs-on: ubuntu-latest
    container:
      # The suites expect ZooKeeper 3.8.0, which is that of Debian 12.
      image: rust:1.100-bookworm
      # The round trip gives each server a network namespace.
      options: --cap-add SYS_ADMIN --cap-add NET_ADMIN --security-opt apparmor=unconfined
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - run: apt-get update && apt-get install -y python3-pip
      - run: .ci/run zookeeper

  oldest-rust:
    # Checks that all crates compile with the oldest supported compiler, `rust-version` in Cargo.toml.
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v7
      - run: |
          oldest=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
          rustup toolchain install "$oldest" --profile minimal --no-self-update
          cargo +"$oldest" check --locked --workspace

  dependencies:
    # Checks the security advisories, licences and sources of all dependencies.
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v7
      - run: cargo install cargo-deny --locked
      - run: cargo deny --config .ci/deny.toml check

  container:
    # Builds the images, and starts the Compose file. .ci/debian needs root, so it runs here too.
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v7
      - run: docker build -f contrib/Containerfile -t zabkeeper .
      - run: docker run --rm zabkeeper --version
      - run: |
          docker build -f contrib/Containerfile --target zookeeper -t zabkeeper-zookeeper .
          docker run --detach --name zookeeper zabkeeper-zookeeper
          timeout 60 sh -c 'until docker exec zookeeper zkServer.sh status; do sleep 1; done'
      - run: docker compose -f contrib/compose.yaml up --detach --build --wait
      - run: docker cp "$(docker create zabkeeper):/usr/local/bin/zabkeeper" zabkeeper
      - run: ./zabkeeper set answer 42
      - run: sudo .ci/debian ./zabkeeper
