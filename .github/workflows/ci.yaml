name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
    inputs:
      shard:
        description: A shard of `cargo verify --full` to run instead of the default tier
        type: string

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}-${{ inputs.shard }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  verify:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.shard && 180 || 90 }}
    env:
      # Pull requests, shards and releases can all read the cache of main.
      SAVES_CACHE: ${{ github.ref == 'refs/heads/main' && !inputs.shard }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # The upgrade tests build earlier commits.
          fetch-depth: 0
      - uses: actions/setup-go@v6
        with:
          go-version: "1.26"
          cache: false
      - uses: actions/setup-node@v5
        with:
          node-version: "22"
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-nextest@0.9.132
      # This shard tests the hooks on conda-forge's runtimes.
      - uses: mamba-org/setup-micromamba@v2
        if: inputs.shard == 'applications'
        with:
          micromamba-binary-path: ${{ runner.tool_cache }}/micromamba/micromamba
          init-shell: none
      - name: Free disk space and load kernel modules
        run: |
          sudo rm -rf /usr/local/lib/android /usr/share/dotnet
          sudo modprobe --all br_netfilter nf_conntrack overlay
      # A run that saves the cache starts without an older one, so that outdated dependencies do not pile up in it.
      - uses: actions/cache/restore@v4
        id: cache
        with:
          path: ${{ runner.temp }}/cache
          key: verify-${{ hashFiles('Cargo.lock', 'Cargo.toml', 'rust-toolchain.toml', 'e2e/parts/**', 'e2e/src/parts/**') }}
          restore-keys: ${{ env.SAVES_CACHE != 'true' && 'verify-' || '' }}
      # The test cluster needs Debian 12, root and the host's cgroups. Its files are on a volume, because
      # containerd cannot use an overlay file system inside another.
      - name: Run .ci/run
        env:
          SHARD: ${{ inputs.shard }}
        run: |
          tools="$(go env GOROOT)/bin:$(dirname "$(command -v node)"):$RUNNER_TOOL_CACHE/micromamba"
          docker run --rm --init --privileged --cgroupns=host --network=host \
            --volume /var/lib/decree-bed --volume /lib/modules:/lib/modules:ro \
            --volume "$RUNNER_TOOL_CACHE:$RUNNER_TOOL_CACHE:ro" --volume "$PWD:/checkout" --workdir /checkout \
            --volume "$RUNNER_TEMP/cache/decree:/root/.cache/decree" \
            --volume "$RUNNER_TEMP/cache/crates:/usr/local/cargo/registry" \
            --volume "$(command -v cargo-nextest):/usr/bin/cargo-nextest:ro" \
            --env "PATH=$tools:/usr/local/cargo/bin:/usr/sbin:/usr/bin" --env CARGO_INCREMENTAL=0 --env CI --env SHARD \
            docker.io/library/rust:1.95-bookworm sh -ec '
              git config --global --add safe.directory /checkout
              exec .ci/run ${SHARD:+--shard=$SHARD}'
      - name: Make the container's cache readable
        id: readable
        if: env.SAVES_CACHE == 'true' && steps.cache.outputs.cache-hit != 'true'
        run: sudo chown -R "$USER" "$RUNNER_TEMP/cache"
      - uses: actions/cache/save@v4
        if: steps.readable.outcome == 'success'
        with:
          path: ${{ runner.temp }}/cache
          key: ${{ steps.cache.outputs.cache-primary-key }}

  deny:
    if: ${{ !inputs.shard }}
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-deny@0.19.0
      - run: cargo deny --locked check licenses bans sources
      # A new advisory must not block an unrelated change.
      - run: cargo deny --locked check advisories
        continue-on-error: ${{ github.event_name == 'pull_request' }}
