"""The app behind the router. Most paths return the headers of the request."""

import base64
import hashlib
import os
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

finish = threading.Event()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        if self.path == "/socket":
            self.echo_messages()
        elif self.path == "/download":
            self.begin(200, {"Content-Length": 10})
            self.wfile.write(b"start")
            finish.wait()
            self.wfile.write(b", end")
        elif self.path == "/finish":
            finish.set()
            self.begin(204, {})
        elif self.path == "/empty":
            self.begin(204, {})
        else:
            body = str(self.headers).lower().encode()
            self.begin(200, {"Content-Length": len(body)})
            self.wfile.write(body)

    def do_HEAD(self):
        self.begin(204, {})

    def do_POST(self):
        """Answers after the whole body has arrived."""
        if "Transfer-Encoding" in self.headers:
            while size := int(self.rfile.readline(), 16):
                self.rfile.read(size + 2)
            while self.rfile.readline().strip():
                pass
        else:
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.do_GET()

    def begin(self, status, headers):
        self.send_response_only(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()

    def echo_messages(self):
        """Serves a WebSocket whose messages are shorter than 126 bytes."""
        key = self.headers["Sec-WebSocket-Key"] + "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
        accept = base64.b64encode(hashlib.sha1(key.encode()).digest()).decode()
        self.begin(101, {"Connection": "Upgrade", "Upgrade": "websocket", "Sec-WebSocket-Accept": accept})
        while head := self.rfile.read(6):
            length, mask = head[1] & 0x7F, head[2:]
            message = (byte ^ mask[index % 4] for index, byte in enumerate(self.rfile.read(length)))
            self.wfile.write(bytes([head[0], length, *message]))


class Server(ThreadingHTTPServer):
    request_queue_size = 128

    def server_bind(self):
        """Skips the lookup of the machine's name, which has no DNS server."""
        self.socket.bind(self.server_address)


Server(("", int(os.environ["PORT0"])), Handler).serve_forever()
