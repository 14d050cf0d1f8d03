#!/bin/sh
# Builds the playground as plain files. Needs clang, and Rust's target wasm32-unknown-unknown.
#
#   build.sh [FOLDER]      default: target/playground
set -eu
root=$(cd -- "$(dirname -- "$0")/.." && pwd)
target=$(realpath -m "${CARGO_TARGET_DIR:-$root/target}")
out=$(realpath -m "${1:-$target/playground}")
cd "$root/playground"

fail() { echo "build.sh: $*" >&2; exit 1; }
command -v clang >/dev/null || fail "clang is not installed; it compiles the cryptography for WebAssembly"
[ -d "$(rustc --print target-libdir --target wasm32-unknown-unknown)" ] ||
  fail "Rust has no library for WebAssembly: rustup target add wasm32-unknown-unknown"

export CARGO_TARGET_DIR="$target/webassembly" CC_wasm32_unknown_unknown=clang
# A file from a link cannot take more than 2 GiB.
cargo rustc --release --locked --target wasm32-unknown-unknown -- -C link-arg=--max-memory=2147483648
mkdir -p "$out"
cargo run --quiet --locked --package playground-bind -- "$CARGO_TARGET_DIR/wasm32-unknown-unknown/release/gossipd_playground.wasm" "$out"
cp -R page/. "$out/"
cp ../LICENSES.md "$out/LICENSES.txt"
