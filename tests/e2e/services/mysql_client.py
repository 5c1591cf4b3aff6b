"""Commits each record as a row on the primary, which it finds without the scheduler."""

import contextlib

import pymysql

import ledger


class Client:
    def __init__(self, endpoints, files):
        login = {name: endpoints[name] for name in ("user", "password", "database")}
        for member in endpoints["addresses"].split(","):
            host, port = member.split(":")
            with contextlib.suppress(pymysql.OperationalError):
                self.connection = pymysql.connect(
                    host=host, port=int(port), ssl={"verify_mode": "none"}, connect_timeout=3, read_timeout=10, **login
                )
                # Only the primary accepts this statement.
                self.commit("CREATE TABLE IF NOT EXISTS records (number INT PRIMARY KEY)")
                return
        raise ConnectionError("no member accepts writes")

    def commit(self, statement, *values):
        with self.connection.cursor() as cursor:
            cursor.execute(statement, values)
            self.connection.commit()
            return cursor.fetchall()

    def write(self, number):
        self.commit("INSERT INTO records VALUES (%s)", number)

    def read(self):
        return [number for (number,) in self.commit("SELECT number FROM records")]

    def delete(self, number):
        self.commit("DELETE FROM records WHERE number = %s", number)

    def close(self):
        self.connection.close()


ledger.run(Client, pause=0.5)
