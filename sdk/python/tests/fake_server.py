"""A scripted master or agent that serves the HTTP API."""

import queue
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from mezzo import recordio

WAIT_S = 30


class FakeServer:
    """Serves the API whose call message is `Call`, for one subscription at a time."""

    def __init__(self, Call):
        self.Call = Call
        self.sessions = queue.Queue()
        self.current_session = None
        #: Status code and `Location` with which to refuse SUBSCRIBE, or None to accept it.
        self.refusal = None
        #: The term that this master names, or None for a Mesos master.
        self.term = None
        server = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_POST(self):
                body = self.rfile.read(int(self.headers["Content-Length"]))
                assert self.headers["Content-Type"] == "application/x-protobuf"
                call = server.Call.FromString(body)
                if call.type == server.Call.SUBSCRIBE:
                    server.subscribe(self, call)
                else:
                    server.current_session.handle_call(self, call)

            def do_GET(self):
                assert self.path == "/next-leader?after=cluster.1", self.path
                self.send_response(200)
                self.send_header("Mezzo-Leader", server.address)
                self.send_header("Content-Length", "0")
                self.end_headers()

            def log_message(self, *arguments):
                pass

        self.http = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.http.daemon_threads = True
        self.address = "127.0.0.1:%d" % self.http.server_address[1]
        threading.Thread(target=self.http.serve_forever, args=(0.01,), daemon=True).start()

    def subscribe(self, handler, call):
        if self.refusal is not None:
            code, location = self.refusal
            respond(handler, code, b"not now", location)
            return
        session = Session(handler, call)
        self.current_session = session
        handler.send_response(200)
        handler.send_header("Content-Type", "application/x-protobuf")
        handler.send_header("Transfer-Encoding", "chunked")
        handler.send_header("Mesos-Stream-Id", session.id)
        if self.term:
            handler.send_header("Mezzo-Term", self.term)
        handler.end_headers()
        self.sessions.put(session)
        session.stream()

    def accept(self):
        """Waits for the next subscription and returns its session."""
        return self.sessions.get(timeout=WAIT_S)

    def close(self):
        self.http.shutdown()
        self.http.server_close()


class Session:
    def __init__(self, handler, subscribe):
        self.id = "stream-1"
        self.subscribe = subscribe.subscribe
        self.framework_id = subscribe.framework_id.value
        self._handler = handler
        self._events = queue.Queue()
        self._calls = queue.Queue()
        #: Status codes and bodies for the next calls. The default is 202.
        self.responses = queue.Queue()

    def stream(self):
        while True:
            event = self._events.get()
            if event is None:
                self._handler.wfile.write(b"0\r\n\r\n")
                self._handler.close_connection = True
                return
            record = recordio.encode(event.SerializeToString())
            self._handler.wfile.write(b"%x\r\n%s\r\n" % (len(record), record))

    def handle_call(self, handler, call):
        stream = handler.headers.get("Mesos-Stream-Id")
        assert stream == self.id, stream
        code, text = (202, b"") if self.responses.empty() else self.responses.get()
        self._calls.put(call)
        respond(handler, code, text)

    def send(self, event):
        self._events.put(event)

    def call(self):
        """Waits for the next call and returns it."""
        return self._calls.get(timeout=WAIT_S)

    def close(self):
        """Ends the stream."""
        self._events.put(None)


def respond(handler, code, body, location=None):
    handler.send_response(code)
    handler.send_header("Content-Length", str(len(body)))
    if location:
        handler.send_header("Location", location)
    handler.end_headers()
    handler.wfile.write(body)
