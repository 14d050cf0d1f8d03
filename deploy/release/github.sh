#!/bin/sh
# A release on a GitHub copy of the repository. It needs no site, key or contact, so its files have checksums and no signature.
#
#   github.sh build REPOSITORY TAG FOLDER        builds FOLDER/files and FOLDER/pages, with the tools of release.sh
#   github.sh publish REPOSITORY TAG FOLDER      makes FOLDER/files the release of the tag, with gh
#   github.sh is-newest TAG                      prints true, or false for a correction of an earlier version
#
# REPOSITORY is an address such as https://github.com/OWNER/NAME.
set -eu
fail() { printf 'github.sh: %s\n' "$*" >&2; exit 1; }
setting() { sed -n "s/^$1 = \"\(.*\)\"$/\1/p" "$root/Cargo.toml" | head -n 1; }
root=$(dirname -- "$0")/../..

is_newest() {
  newest=$({ git -C "$root" tag --list; echo "$1"; } | grep -xE 'v[0-9]+\.[0-9]+\.[0-9]+' | sort -V | tail -n 1)
  if [ "$newest" = "$1" ]; then echo true; else echo false; fi
}

build() {
  "$root/deploy/release/pages.sh" "$downloads" "$out/pages"
  "$root/deploy/build-packages.sh" --portable "$(setting maintainer)" "$out/files"
  sed "s|^downloads=''|downloads='$downloads'|" "$root/deploy/install.sh" >"$out/files/install.sh"
}

publish() {
  gh release create "$tag" --repo "$repository" --verify-tag --latest="$(is_newest "$tag")" --title "gossipd ${tag#v}" \
    --notes-file - "$out"/files/* <<END
    curl -fsSL $downloads/install.sh | sh

See the [options]($repository/blob/$tag/docs/install.md#options) and the [changelog]($repository/blob/$tag/CHANGELOG.md).
END
}

case "${1:-} $#" in
  'is-newest 2') is_newest "$2"; exit ;;
  'build 4' | 'publish 4') ;;
  *) fail "expected 'build' or 'publish' with REPOSITORY TAG FOLDER, or 'is-newest TAG'" ;;
esac
repository=${2%/} tag=$3 out=$(realpath -m -- "$4")
downloads=$repository/releases/download/$tag
printf '%s\n' "$repository" | grep -qxE 'https?://[A-Za-z0-9._:/-]+' || fail "expected https://github.com/OWNER/NAME, not '$repository'"
[ "$tag" = "v$(setting version)" ] || fail "the tag is $tag, and Cargo.toml has another version: tag this commit v$(setting version)"
if [ "$1" = build ]; then build; else publish; fi
