#!/bin/sh
# Makes a folder of packages and tarballs a signed apt repository, and signs their checksums.
#
#   sign.sh KEY FOLDER
set -eu
key=$1
cd -- "$2"
rm -f Release InRelease SHA256SUMS.asc
sha256sum -- *.deb *.tar.gz >SHA256SUMS
apt-ftparchive packages . | sed 's|^Filename: \./|Filename: |' >Packages
release=$(apt-ftparchive -o APT::FTPArchive::Release::Origin=gossipd -o APT::FTPArchive::Release::Label=gossipd release .)
printf '%s\n' "$release" | gpg --batch --local-user "$key" --digest-algo SHA512 --clearsign --output InRelease
gpg --batch --local-user "$key" --digest-algo SHA512 --armor --detach-sign SHA256SUMS
