#!/bin/sh
# Writes the public key to a site's folder, and install.sh and user-data.yaml with the site's address, version and key.
#
#   installers.sh SITE VERSION KEY FOLDER
set -eu
site=$1 version=$2 key=$3 out=$4
deploy=$(dirname -- "$0")/..
# Copies of install.sh and user-data.yaml have the checksum of this file, so a later release keeps it.
[ -e "$out/gossipd.gpg" ] || gpg --batch --export --export-options export-minimal "$key" >"$out/gossipd.gpg"
sum=$(sha256sum <"$out/gossipd.gpg" | cut -d ' ' -f 1)
sed -e "s|^site=''|site='$site'|" -e "s|^site_version=''|site_version='$version'|" -e "s|^key_sha256=''|key_sha256='$sum'|" \
  "$deploy/install.sh" >"$out/install.sh"
sed -e "s|GOSSIPD_SITE=\$|&$site|" -e "s|GOSSIPD_VERSION=\$|&$version|" -e "s|GOSSIPD_SITE_KEY_SHA256=\$|&$sum|" \
  "$deploy/cloud-init/user-data.yaml" >"$out/user-data.yaml"
