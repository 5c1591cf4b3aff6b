"""Commits each record as a row on the primary, which it finds without the scheduler.

With the arguments ENDPOINTS OPTIONS SQL, prints the rows of one statement instead. OPTIONS are libpq's, as NAME=VALUE.
"""

import json
import random
import socket
import sys
import threading
import time

import psycopg

import ledger

TIMEOUT_SECONDS = 10


def connect(endpoints, options=""):
    # In a fixed order, the client would not return to a deposed primary, or would never get past it.
    addresses = endpoints["addresses"].split(",")
    random.shuffle(addresses)

    errors = []
    for address in addresses:
        ip, port = address.split(":")
        defaults = {
            "hostaddr": ip,
            "port": port,
            "dbname": endpoints["database"],
            "user": endpoints["user"],
            "password": endpoints["password"],
            "sslmode": "require",
            "target_session_attrs": "read-write",
            "connect_timeout": 3,
        }
        try:
            return psycopg.connect(autocommit=True, **defaults | psycopg.conninfo.conninfo_to_dict(options))
        except psycopg.OperationalError as error:
            errors.append(str(error))
    raise ConnectionError(errors)


def commit(connection, statement, values=None):
    # A cancelled commit that awaits its replica counts as a success, so the timeout ends the connection instead.
    with socket.fromfd(connection.fileno(), socket.AF_INET, socket.SOCK_STREAM) as stream:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        timer = threading.Timer(TIMEOUT_SECONDS, stream.shutdown, [socket.SHUT_RDWR])
        timer.start()
        try:
            cursor = connection.execute(statement, values)
        except psycopg.OperationalError as error:
            if time.monotonic() >= deadline:
                raise TimeoutError("the server did not confirm the statement") from error
            raise
        finally:
            timer.cancel()
    return cursor.fetchall() if cursor.description else []


class Client:
    def __init__(self, endpoints, files):
        self.connection = connect(endpoints)
        commit(self.connection, "CREATE TABLE IF NOT EXISTS records (number int PRIMARY KEY)")

    def write(self, number):
        commit(self.connection, "INSERT INTO records VALUES (%s)", [number])

    def read(self):
        return [number for (number,) in commit(self.connection, "SELECT number FROM records")]

    def delete(self, number):
        commit(self.connection, "DELETE FROM records WHERE number = %s", [number])

    def close(self):
        self.connection.close()


if len(sys.argv) == 1:
    ledger.run(Client, pause=0.1)
else:
    service, options, statement = sys.argv[1:]
    for row in commit(connect(json.loads(service)["endpoints"], options), statement):
        print(*row)
