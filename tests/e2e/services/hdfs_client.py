"""Stores each record as a file in HDFS."""

import queue
import random
import threading
from xml.etree import ElementTree

import hdfs_native

import ledger


def time_limit(seconds):
    """Abandons a call that hangs, because hdfs-native waits forever for a silent server."""

    def call(method, arguments):
        outcomes = queue.Queue()

        def attempt():
            try:
                outcomes.put(method(*arguments))
            except Exception as error:
                outcomes.put(error)

        threading.Thread(target=attempt, daemon=True).start()
        if isinstance(outcome := outcomes.get(timeout=seconds), Exception):
            raise outcome
        return outcome

    return lambda method: lambda *arguments: call(method, arguments)


def content(number):
    return random.Random(number).randbytes(4096)


class Client:
    def __init__(self, endpoints, files):
        settings = {name.text: value.text for name, value in ElementTree.fromstring(files["external-hdfs-site.xml"])}
        # In a fixed order, every attempt could hang on the same NameNode.
        namenodes = f"dfs.ha.namenodes.{settings['dfs.nameservices']}"
        settings[namenodes] = ",".join(random.sample(settings[namenodes].split(","), 2))
        self.files = hdfs_native.Client(endpoints["url"], settings)

    @time_limit(15)
    def write(self, number):
        # A file that a fault has left open would delay decommissions. An abandoned call may still use its own name.
        self.files.delete("/records/incoming", recursive=True)
        with self.files.create(f"/records/incoming/{number}") as file:
            file.write(content(number))
        self.files.rename(f"/records/incoming/{number}", f"/records/{number}")

    @time_limit(120)
    def read(self):
        names = (status.path.removeprefix("/records/") for status in self.files.list_status("/records"))
        numbers = map(int, filter(str.isdigit, names))
        return [number for number in numbers if self.files.read(f"/records/{number}").read() == content(number)]

    @time_limit(15)
    def delete(self, number):
        self.files.delete(f"/records/{number}")

    def close(self):
        del self.files


ledger.run(Client, pause=2)
