"""Stores each record as a node of ZooKeeper."""

from kazoo.client import KazooClient

import ledger

TIMEOUT_SECONDS = 10


class Client:
    def __init__(self, endpoints, files):
        self.session = KazooClient(endpoints["addresses"])
        self.session.start(TIMEOUT_SECONDS)

    def write(self, number):
        self.session.create_async(f"/records/{number}", makepath=True).get(timeout=TIMEOUT_SECONDS)

    def read(self):
        self.session.sync("/records")
        return map(int, self.session.get_children("/records"))

    def delete(self, number):
        self.session.delete(f"/records/{number}", recursive=True)

    def close(self):
        self.session.stop()
        self.session.close()


ledger.run(Client)
