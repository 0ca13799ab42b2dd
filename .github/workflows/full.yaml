name: Full

on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  verify:
    strategy:
      fail-fast: false
      matrix:
        shard:
          - local
          - applications
          - infrastructure
          - state
          - guarantees
          - raft-faults
          - faults
          - upgrades
          - newest-kubernetes
          - day
    uses: ./.github/workflows/ci.yaml
    with:
      shard: ${{ matrix.shard }}
