#!/bin/sh
# Builds the pages of a release: the playground, the manual with the release's install line, and a first page that leads to the manual.
#
#   pages.sh URL FOLDER      URL/install.sh is the install script
set -eu
root=$(dirname -- "$0")/../..
"$root/playground/build.sh" "$2/playground"
"$root/deploy/release/manual.py" "$2/manual" "$1"
cat >"$2/index.html" <<'END'
<!doctype html>
<meta charset="utf-8">
<title>gossipd</title>
<meta http-equiv="refresh" content="0; url=manual/index.html">
<a href="manual/index.html">manual</a> <a href="manual/index.html#install-it">install</a> <a href="playground/index.html">playground</a>
END
