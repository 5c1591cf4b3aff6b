"""Answers with $STATUS, and with 503 for its first $WARM_UP seconds.

/bug answers with $BUG. /crash ends the process. The file $OUTAGE makes all requests fail.
"""

import os
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

ready_at = time.monotonic() + float(os.environ.get("WARM_UP", "0"))


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/crash":
            os._exit(1)

        status = int(os.environ.get("BUG" if self.path == "/bug" else "STATUS", "200"))
        if time.monotonic() < ready_at:
            status = 503
        if os.path.exists(os.environ.get("OUTAGE", "")):
            status = 500

        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


print("answering with", os.environ.get("STATUS", "200"), flush=True)
ThreadingHTTPServer(("", int(os.environ["PORT0"])), Handler).serve_forever()
