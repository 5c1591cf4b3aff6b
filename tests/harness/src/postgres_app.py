"""A web app that executes the body of each POST request in PostgreSQL.

Like most apps, it keeps its connection open, connects again after an error, and sets no timeouts of its own.
A request for the path /new-connection gets its own connection instead.
"""

import http.server
import os

import psycopg


def connect():
    return psycopg.connect(os.environ["DATABASE_URL"], autocommit=True)


class Handler(http.server.BaseHTTPRequestHandler):
    connection = None

    def do_POST(self):
        statement = self.rfile.read(int(self.headers["Content-Length"]))
        try:
            self.execute(statement)
            status, text = 200, ""
        except psycopg.Error as error:
            status, text = 503, str(error)

        self.send_response(status)
        self.end_headers()
        self.wfile.write(text.encode())

    def execute(self, statement):
        if self.path == "/new-connection":
            with connect() as connection:
                connection.execute(statement)
            return

        if not Handler.connection or Handler.connection.closed:
            Handler.connection = connect()
        Handler.connection.execute(statement)


http.server.ThreadingHTTPServer(("", 8000), Handler).serve_forever()
