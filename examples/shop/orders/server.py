"""`POST /orders?NUMBER` stores an order, and confirms it after the commit."""

import re
import signal
import threading
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer

from pg8000.native import Error

import database


class Orders(BaseHTTPRequestHandler):
    timeout = 10

    def do_GET(self):
        self.answer(200, "We are open.")

    def do_POST(self):
        order = re.fullmatch(r"/orders\?([0-9]{1,18})", self.path)
        if not order:
            return self.answer(400, "use POST /orders?NUMBER")

        try:
            database.run("insert into orders values (:number)", number=int(order[1]))
        except (Error, OSError) as error:
            self.log_error("%s", error)
            return self.answer(503, "could not store the order")
        self.answer(200, f"confirmed {order[1]}")

    def answer(self, status, text):
        body = text.encode()
        self.send_response(status)
        self.send_header("Content-Type", "text/plain")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class Server(ThreadingTCPServer):
    request_queue_size = 128


# A release that cannot read the orders must fail before it gets requests.
database.run("select from orders limit 0")

with Server(("", 8000), Orders) as server:
    # Leaving this block waits for the open requests.
    signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
    server.serve_forever()
