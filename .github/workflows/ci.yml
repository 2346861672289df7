name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call: # for a tag, before release.yml publishes it

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 45 # the runner of a private repository has two cores, and must install the tests' packages
    strategy:
      fail-fast: false
      matrix:
        part: [quick, coverage, failover, agents, tasks, containers, pages, simulations]
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0 # the test of upgrades takes an earlier release from the history
      - name: Get micromamba, which installs Node.js, actionlint, and Kubernetes for the tests
        uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          micromamba-binary-path: ${{ runner.temp }}/micromamba
      - name: Fetch the Raft transcripts of etcd
        env:
          COMMIT: cdfbeed3149e6dd1c7881853d8ed5993ffcd6be2
        working-directory: ${{ runner.temp }}
        run: |
          git init --quiet raft
          git -C raft fetch --quiet --depth 1 https://github.com/etcd-io/raft "$COMMIT"
          git -C raft checkout --quiet "$COMMIT"
          mkdir transcripts
          mv raft/testdata transcripts/interaction
          mv raft/quorum/testdata transcripts/quorum
          mv raft/confchange/testdata transcripts/confchange
      # The tests install Debian's packages and start Docker, Kubernetes and network namespaces of their own. So they
      # run as root in a privileged container of Debian. Its /tmp is a volume: a Docker engine cannot run on overlayfs.
      - name: Run .ci/run
        env:
          PART: ${{ matrix.part }}
        run: >-
          docker run --rm --init --privileged --env CI=true --volume /tmp --volume "$PWD:/src" --workdir /src
          --env PART --env ETCD_RAFT_TESTDATA=/transcripts --volume "$RUNNER_TEMP/transcripts:/transcripts:ro"
          --volume "$RUNNER_TEMP/micromamba:/usr/local/bin/micromamba" python:3.15-bookworm
          bash -c 'micromamba create --yes --quiet --prefix /opt/node --channel conda-forge nodejs=26 &&
          ln -s /opt/node/bin/{node,npm} /usr/local/bin/ &&
          scripts/enable-cgroups && git config --global --add safe.directory /src && exec .ci/run "$PART"'

  # The README's two commands as an ordinary user, with /tmp in memory. Tests that need an engine are skipped.
  contributor:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0
      - name: Run scripts/demo and scripts/check
        run: >-
          docker run --rm --init --tmpfs /tmp:exec,mode=1777 --volume "$PWD:/src" --workdir /src python:3.15-trixie
          bash -c 'useradd --create-home me &&
          cp -r /src /home/me/prime && cd /home/me/prime && chown -R me: . &&
          runuser -u me -- scripts/demo && runuser -u me -- scripts/check'

  macos:
    runs-on: macos-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: brew install python@3.15
      - run: make macos
