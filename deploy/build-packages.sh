#!/bin/sh
# Builds everything that machines without a compiler need: the Debian packages, a tarball, and their checksums.
#
#   build-packages.sh [DIRECTORY]      default: target/packages
#
# Uses the profile `dist` (fat LTO, several minutes). Needs dpkg-dev and cargo-deb (cargo install --locked cargo-deb).
set -eu
cd -- "$(dirname -- "$0")/.."
out=${1:-target/packages}
target=${CARGO_TARGET_DIR:-target}
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml | head -n 1)
name=gossipd-$version-$(uname -m)-linux

cargo build --profile dist --locked --bins --package gossipd --package gossipd-services
rm -rf "$target/dist/dist"
for program in gossipd gossipctl; do "$target/dist/$program" generate "$target/dist/dist"; done
gzip -9nf "$target"/dist/dist/man/*.1

mkdir -p "$out"
rm -f "$out"/gossipd* "$out/SHA256SUMS"
for package in gossipd gossipd-services; do
  cargo deb --package "$package" --profile dist --no-build --locked --output "$out/"
done

stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
mkdir -p "$stage/$name/bin"
cp "$target/dist/gossipd" "$target/dist/gossipctl" "$target/dist/gossipctl-service" "$stage/$name/bin/"
cp -r "$target/dist/dist/man" "$target/dist/dist/bash" "$target/dist/dist/zsh" "$target/dist/dist/fish" "$stage/$name/"
cp -r deploy docs README.md CHANGELOG.md LICENSE-MIT LICENSE-APACHE LICENSES.md "$stage/$name/"
tar --sort=name --owner=0 --group=0 --numeric-owner -C "$stage" -czf "$out/$name.tar.gz" "$name"

(cd "$out" && sha256sum -- *.deb *.tar.gz >SHA256SUMS && cat SHA256SUMS)
