#!/bin/sh
# Makes a release as a folder of plain files, which any web server can serve. See --help.
set -eu

usage() {
  cat <<'END'
Usage: release.sh --site URL --key KEY --contact 'NAME <ADDRESS>' FOLDER

Builds packages and tarballs for amd64 and arm64, a signed apt repository, signed checksums, the install script, the
manual and the playground. FOLDER keeps its earlier versions. It is changed only when all parts are built.

  --site URL       the address at which FOLDER will be served
  --key KEY        the signing key in your GnuPG keyring: its fingerprint or its address
  --contact TEXT   the maintainer of the packages

CONTRIBUTING.md names the tools.
END
}

fail() { printf 'release.sh: %s\n' "$*" >&2; exit 1; }
misuse() { printf 'release.sh: %s; see --help\n' "$*" >&2; exit 2; }
step() { printf '== %s (at %s s)\n' "$1" "$(($(date +%s) - start))"; }
matches() { printf '%s\n' "$1" | grep -qxE "$2"; }
fingerprints() { gpg --batch --with-colons "$@" 2>/dev/null | awk -F : '$1 == "fpr" && last ~ /^(pub|sec)$/ { print $10 } { last = $1 }'; }

start=$(date +%s) site='' key='' contact='' out=''
while [ $# -gt 0 ]; do
  case $1 in --site | --key | --contact) [ $# -ge 2 ] || misuse "$1 needs a value" ;; esac
  case $1 in
    --site) site=${2%/}; shift ;;
    --key) key=$2; shift ;;
    --contact) contact=$2; shift ;;
    -h | --help) usage; exit 0 ;;
    -*) misuse "unknown option '$1'" ;;
    *) [ -z "$out" ] || misuse "there are two folders: '$out' and '$1'"; out=$(realpath -m -- "$1") ;;
  esac
  shift
done
matches "$site" 'https?://[][A-Za-z0-9._~:/-]+' || misuse "--site needs an address such as https://HOST/PATH, not '$site'"
matches "$contact" '[^<>]+ <[^<> ]+@[^<> ]+>' || misuse "--contact needs 'NAME <ADDRESS>', not '$contact'"
[ -n "$key" ] || misuse "--key is missing"
[ -n "$out" ] || misuse "the folder is missing"

cd -- "$(dirname -- "$0")/.."
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml | head -n 1)
minor=${version%.*}
has() { command -v "$1" >/dev/null || fail "$1 is not installed: CONTRIBUTING.md names the tools of a release"; }

has gpg
signer=$(fingerprints --list-secret-keys -- "$key" | head -n 1)
[ -n "$signer" ] || fail "your keyring has no secret key '$key': 'gpg --list-secret-keys' lists them"
echo test | gpg --batch --local-user "$signer" --sign >/dev/null || fail "the key '$key' cannot sign"
if [ -e "$out/gossipd.gpg" ] && [ "$(fingerprints --show-keys "$out/gossipd.gpg")" != "$signer" ]; then
  fail "$out is signed with another key, and installed machines would refuse '$key'"
fi
[ ! -e "$out/$minor/gossipd_$version-1_amd64.deb" ] || fail "$out has $version already: raise the version in Cargo.toml"
for tool in cargo cargo-deb zig clang readelf dpkg-deb apt-ftparchive mdbook python3; do has $tool; done
for platform in x86_64-unknown-linux-gnu aarch64-unknown-linux-gnu wasm32-unknown-unknown; do
  [ -d "$(rustc --print target-libdir --target $platform)" ] || fail "Rust has no library for $platform: rustup target add $platform"
done

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 1' HUP INT TERM
new=$work/site
mkdir -p "$new/$minor"

step "playground and manual"
deploy/release/pages.sh "$site" "$new"

step "programs and packages"
deploy/build-packages.sh --portable "$contact" "$work/packages"
mv "$work"/packages/gossip* "$new/$minor/"

step "signatures"
for earlier in "$out/$minor"/gossip*; do [ ! -e "$earlier" ] || cp -p "$earlier" "$new/$minor/"; done
[ ! -e "$out/gossipd.gpg" ] || cp "$out/gossipd.gpg" "$new/"
deploy/release/sign.sh "$signer" "$new/$minor"
deploy/release/installers.sh "$site" "$version" "$signer" "$new"
chmod -R a+rX "$new"

mkdir -p "$out"
newest=$(cat "$out/install.sh" "$new/install.sh" 2>/dev/null | sed -n "s/^site_version='\(.*\)'$/\1/p" | sort -V | tail -n 1)
if [ "$newest" = "$version" ]; then
  rm -rf "$out/manual" "$out/playground"
  cp -R "$new/." "$out/"
else
  echo "install.sh and the manual stay those of $newest"
  cp -R "$new/$minor" "$out/"
fi
step "gossipd $version is in $out; serve that folder at $site"
