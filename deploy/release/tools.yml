# The tools of a release, beside Rust, cargo-deb and those of Debian.
#   micromamba create -y -f deploy/release/tools.yml && micromamba activate gossipd-release
name: gossipd-release
channels: [conda-forge]
dependencies:
  - zig=0.15
  - mdbook=0.5
  - cargo-deny=0.19
