#!/bin/sh
# Fetches what release.sh has to know of a published site: its key, its install script, and the files of one minor version.
# Without them, the lists of a correction would lack the earlier versions, which user data and install lines name.
#
#   fetch-site.sh SITE VERSION KEY FOLDER      VERSION is the coming release; KEY is in your GnuPG keyring
set -eu
fail() { printf 'fetch-site.sh: %s\n' "$*" >&2; exit 1; }
[ $# = 4 ] || fail "expected SITE VERSION KEY FOLDER"
site=${1%/} version=$2 key=$3 out=$4
minor=${version%.*}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$work/site/$minor"

# Returns 1 if the site has no such file. An object store may say that with 403, which is too little proof for a correction.
fetch() {
  status=$(curl -sSL --retry 5 -o "$work/file" -w '%{http_code}' "$site/$1") || fail "cannot download $site/$1"
  case "$status $version" in
    200*) mv "$work/file" "$work/site/$1" ;;
    404* | 403*.0) return 1 ;;
    *) fail "$site/$1 answers with $status, so the published versions are unknown" ;;
  esac
}

for name in gossipd.gpg install.sh; do fetch $name || echo "$site has no $name yet"; done
if fetch "$minor/SHA256SUMS"; then
  sums=$work/site/$minor/SHA256SUMS
  # The release signs these files again, so they are checked with its own key, and not with the site's copy.
  gpg --batch --export -- "$key" >"$work/key.gpg"
  { fetch "$minor/SHA256SUMS.asc" && gpgv --keyring "$work/key.gpg" "$sums.asc" "$sums" 2>/dev/null; } ||
    fail "$site/$minor/SHA256SUMS is not signed by '$key'"
  while read -r _ name; do fetch "$minor/$name" || fail "$site/$minor lacks $name: upload it again"; done <"$sums"
  (cd "$work/site/$minor" && sha256sum --check --quiet SHA256SUMS >&2) || fail "$site/$minor has changed files: upload them again"
else
  echo "$site has no release of $minor yet"
fi
mkdir -p "$out"
cp -R "$work/site/." "$out/"
