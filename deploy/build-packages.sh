#!/bin/sh
# Builds what machines without a compiler need: the Debian packages, a tarball, their checksums, and install.sh.
#
#   build-packages.sh [--no-simulator] [DIRECTORY]         for this machine; default: target/packages
#   build-packages.sh --portable MAINTAINER DIRECTORY      for amd64 and arm64, with glibc 2.28; release.sh calls this
#
# --no-simulator shortens the build: there is no package gossip-sim then, and the tarball lacks that program.
#
# Uses the profile `dist` (fat LTO). Needs dpkg-dev and cargo-deb (cargo install --locked cargo-deb).
set -eu
maintainer=''
simulator=gossip-sim
case ${1:-} in
  --portable)
    maintainer=$2
    shift 2
    ;;
  --no-simulator)
    simulator=''
    shift
    ;;
esac
for argument; do
  case $argument in
    -*)
      echo "usage: build-packages.sh [--no-simulator] [DIRECTORY], or --portable MAINTAINER DIRECTORY" >&2
      exit 2
      ;;
  esac
done
cd -- "$(dirname -- "$0")/.."
out=${1:-target/packages}
target=${CARGO_TARGET_DIR:-target}
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml | head -n 1)
GLIBC=2.28
stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT

machines=$(uname -m)
set --
if [ -n "$maintainer" ]; then
  machines="x86_64 aarch64"
  for machine in $machines; do
    set -- "$@" --target "$machine-unknown-linux-gnu"
    # Cargo builds again if the path of a linker changes.
    linker=$(realpath -m "$target/linkers/$machine-linux-gnu.$GLIBC")
    install -D deploy/release/zig-cc "$linker"
    export "CC_${machine}_unknown_linux_gnu=$linker" "AR_${machine}_unknown_linux_gnu=zig ar"
    export "CARGO_TARGET_$(echo "$machine" | tr '[:lower:]' '[:upper:]')_UNKNOWN_LINUX_GNU_LINKER=$linker"
  done
fi

built() { echo "$target/${maintainer:+$1-unknown-linux-gnu/}dist"; }

check_glibc() {
  needed=$(readelf --wide --version-info "$1" | grep -o 'GLIBC_[0-9.]*' | cut -d _ -f 2 | sort -V | tail -n 1)
  if [ -z "$needed" ] || dpkg --compare-versions "$needed" gt $GLIBC; then
    echo "$1 needs glibc '$needed', and may need $GLIBC at most" >&2
    exit 1
  fi
}

selection='--package gossipd --package gossipd-services --no-default-features --features agent,cli'
# shellcheck disable=SC2086 # several words
cargo build --profile dist --locked --bins $selection "$@"
# Apart: the simulator's features of the core must not get into the daemon.
[ -z "$simulator" ] || cargo build --profile dist --locked --bins --package "$simulator" "$@"
for program in gossipd gossipctl; do "$(built "$(uname -m)")/$program" generate "$stage/generated"; done
gzip -9nf "$stage"/generated/man/*.1

mkdir -p "$out"
rm -f "$out"/gossipd* "$out"/gossip-sim_*.deb "$out/SHA256SUMS"
for machine in $machines; do
  name=gossipd-$version-$machine-linux
  programs=$(built "$machine")
  rm -rf "$programs/dist"
  cp -r "$stage/generated" "$programs/dist"
  mkdir -p "$stage/$name/bin" "$stage/$name/packages"
  for program in gossipd gossipctl gossipctl-service $simulator; do
    [ -z "$maintainer" ] || check_glibc "$programs/$program"
    cp "$programs/$program" "$stage/$name/bin/"
  done

  set --
  [ -z "$maintainer" ] || set -- --target "$machine-unknown-linux-gnu" --variant portable --maintainer "$maintainer"
  for package in gossipd gossipd-services; do
    deb=$(cargo deb --package "$package" --profile dist --no-build --no-strip --locked --output "$out/" "$@")
    # install.sh copies these files on systems without apt. tar stores a hard link once.
    dpkg-deb --extract "$deb" "$stage/$name/packages/$package"
    for program in "$stage/$name/packages/$package"/usr/bin/*; do ln -f "$stage/$name/bin/${program##*/}" "$program"; done
  done
  [ -z "$simulator" ] || cargo deb --package "$simulator" --profile dist --no-build --no-strip --locked --output "$out/" "$@"
  cp -r "$stage"/generated/* deploy docs README.md CHANGELOG*.md LICENSE-MIT LICENSE-APACHE LICENSES.md "$stage/$name/"
  tar --sort=name --owner=0 --group=0 --numeric-owner -C "$stage" -czf "$out/$name.tar.gz" "$name"
done

cp deploy/install.sh "$out/"
(cd "$out" && sha256sum -- *.deb *.tar.gz >SHA256SUMS && cat SHA256SUMS)
