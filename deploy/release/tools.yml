# The tools of a release, beside those of Debian and cargo-deb. Rust is the oldest version that the README names.
#   micromamba create -y -f deploy/release/tools.yml && micromamba activate gossipd-release
name: gossipd-release
channels: [conda-forge]
dependencies:
  - rust=1.90
  - rust-std-aarch64-unknown-linux-gnu=1.90
  - rust-std-wasm32-unknown-unknown=1.90
  - zig=0.14
  - mdbook=0.5
  - cargo-deny=0.19
