"""Serves its greeting, the answer of the service `api`, and the edition of its assets."""

import signal
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.request import urlopen

GREETING = "hello"


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        language = urlopen("http://api:8000/").read().decode()
        edition = Path("/assets/edition").read_text().strip()
        body = f"{GREETING} from Python and {language}, edition {edition}\n".encode()

        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


signal.signal(signal.SIGTERM, lambda *_: sys.exit())
ThreadingHTTPServer(("", 8000), Handler).serve_forever()
