#!/bin/sh
# Builds the playground, serves it on loopback, and opens it in a browser. Needs Python, too. Ctrl-C ends it.
set -eu
here=$(dirname -- "$0")
out=${CARGO_TARGET_DIR:-$here/../target}/playground
"$here/build.sh" "$out"
exec python3 - "$out" "$here/.." <<'END'
import functools, http.server, pathlib, sys, threading, webbrowser

# A site has the manual beside the playground. A checkout has its sources.
MANUAL = {"/manual/index.html": "README.md", "/manual/docs/install.html": "docs/install.md"}

class Handler(http.server.SimpleHTTPRequestHandler):
    extensions_map = {".md": "text/plain; charset=utf-8"}

    def translate_path(self, path: str) -> str:
        return str(pathlib.Path(sys.argv[2], MANUAL[path])) if path in MANUAL else super().translate_path(path)

handler = functools.partial(Handler, directory=sys.argv[1])
with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
    address = f"http://127.0.0.1:{server.server_port}/"
    print(f"The playground is at {address}", flush=True)
    threading.Thread(target=webbrowser.open, args=[address], daemon=True).start()
    try:
        server.serve_forever()
    except KeyboardInterrupt:
        pass
END
