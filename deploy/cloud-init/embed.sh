#!/bin/sh
# Puts the first part of install.sh and gossipd-droplet into user-data.yaml. Run it after a change of either script.
set -eu
cd -- "$(dirname -- "$0")"

# FILE PATH MODE
entry() {
  printf '  - path: %s\n    permissions: "%s"\n    encoding: gz+b64\n    content: ' "$2" "$3"
  sed '/the user data ends before this line/,$d; /^ *# /d' "$1" | gzip -9n | base64 -w 0
  echo
}

{
  sed '/^  # The scripts/,$d' user-data.yaml
  echo '  # The scripts deploy/install.sh (its first part) and deploy/cloud-init/gossipd-droplet, compressed and without comments: AWS takes 16 KB.'
  entry ../install.sh /usr/local/sbin/gossipd-install 0644
  entry gossipd-droplet /usr/local/sbin/gossipd-droplet 0755
  printf '\nruncmd:\n  - [/usr/local/sbin/gossipd-droplet, /root/gossipd.env]\n'
} >user-data.yaml.new
mv user-data.yaml.new user-data.yaml
