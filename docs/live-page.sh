#!/usr/bin/env bash
# Makes live-page.png: the page of `gossipd dev` with a service, a drained node, and a node that was killed. Needs chromium.
# Usage: docs/live-page.sh [FOLDER]    FOLDER has gossipd and gossipctl; default: target/debug
set -euo pipefail
docs=$(dirname "$(readlink -f "$0")")
programs=${1:-$docs/../target/debug}
work=$(mktemp -d)
TMPDIR=$work "$programs/gossipd" dev >"$work/output" &
dev=$!
trap 'kill $dev; wait $dev; rm -rf "$work"' EXIT
until grep -q Ctrl-C "$work/output"; do kill -0 $dev && sleep 0.1; done

ctl() { "$programs/gossipctl" --socket "$work/gossipd-dev-$dev/$1.sock" "${@:2}" >/dev/null; }
for node in node1 node2 node3; do ctl $node endpoint add web --port 80; done
ctl node1 endpoint add db --port 5432
ctl node1 node drain --wait --reason "kernel update" node3
kill -9 "$(sed -n 's/^ *kill -9 \([0-9]*\).*/\1/p' "$work/output")"
sleep 3
# Chromium does not start as root with its sandbox.
as_root=()
if [ "$(id -u)" = 0 ]; then as_root=(--no-sandbox); fi
chromium --headless "${as_root[@]}" --disable-gpu --disable-background-networking --disable-component-update \
  --user-data-dir="$work/browser" --hide-scrollbars --timeout=3000 --window-size=1200,800 \
  --screenshot="$docs/live-page.png" "$(grep -o 'http://127.*' "$work/output")"
