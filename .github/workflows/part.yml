# One call of .ci/run, for the workflows "checks" and "full".
name: part
on:
  workflow_call:
    inputs:
      arguments:
        type: string
        default: ""
permissions:
  contents: read
jobs:
  run:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      # The version that the README names. The lints of clippy change with it.
      image: rust:1.100-bookworm
      # The tests make network namespaces, and run Docker Engines in them. They mount overlays, whose upper layer in /tmp cannot be
      # on the container's own overlay. The first process collects ended containers.
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@v7
        with:
          # The tests of upgrades build the released version.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
      - run: rustup component add clippy rustfmt
      - run: git config --global safe.directory "$PWD"
      - name: Let engines in this container limit memory
        # With cgroup v2, only a group without processes of its own can give controllers to its children.
        run: |
          [ -f /sys/fs/cgroup/cgroup.controllers ] || exit 0
          mkdir /sys/fs/cgroup/job
          pids=$(cat /sys/fs/cgroup/cgroup.procs)
          for pid in $pids; do echo "$pid" >/sys/fs/cgroup/job/cgroup.procs || true; done
          read -r controllers </sys/fs/cgroup/cgroup.controllers
          for controller in $controllers; do echo "+$controller" >/sys/fs/cgroup/cgroup.subtree_control; done
      - uses: actions/cache@v6
        with:
          # The tools and the builds of .ci/run.
          path: /var/cache/gossipd-ci
          key: run ${{ inputs.arguments }} ${{ hashFiles('Cargo.lock', 'Cargo.toml', '.ci/tools.sh', '.ci/released-programs', '.github/workflows/part.yml') }}
      - run: .ci/run ${{ inputs.arguments }}
