#!/bin/sh
# Builds the playground, serves it on loopback, and opens it in a browser. Needs Python, too. Ctrl-C ends it.
set -eu
here=$(dirname -- "$0")
out=${CARGO_TARGET_DIR:-$here/../target}/playground
"$here/build.sh" "$out"
exec python3 - "$out" <<'END'
import functools, http.server, sys, threading, webbrowser

handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=sys.argv[1])
with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
    address = f"http://127.0.0.1:{server.server_port}/"
    print(f"The playground is at {address}", flush=True)
    threading.Thread(target=webbrowser.open, args=[address], daemon=True).start()
    try:
        server.serve_forever()
    except KeyboardInterrupt:
        pass
END
