"""Writes numbered records, and checks that no acknowledged record is lost. ledger.rs controls it through stdin.

A client's script calls `run(Client)`. The class has these methods, each with its own timeout:

    __init__(endpoints, files)  connects; called again after each error
    write(number)               returns when the system has acknowledged the record; no number is tried twice
    read()                      returns the numbers of all intact records; may assert further properties
    delete(number)              deletes the first record
    close()
"""

import contextlib
import itertools
import json
import os
import signal
import sys
import threading
import time

PATIENCE_SECONDS = 280 * int(os.environ.get("MEZZO_TEST_TIME_SCALE", 1))


class Ledger:
    def __init__(self, connect, service, pause):
        self.connect, self.service, self.pause = connect, service, pause
        self.client = None
        self.acknowledged = []
        self.stopping = threading.Event()
        self.writer = threading.Thread(target=self.write, daemon=True)
        self.writer.start()

    def retry(self, action):
        while True:
            try:
                self.client = self.client or self.connect(self.service["endpoints"], self.service["files"])
                return action(self.client)
            except AssertionError:
                raise
            except Exception as error:
                print(f"client: {error!r:.200}", file=sys.stderr)
                with contextlib.suppress(Exception):
                    self.client.close()
                self.client = None
                time.sleep(1)

    def write(self):
        numbers = itertools.count()

        def write_next(client):
            number = next(numbers)
            client.write(number)
            return number

        while not self.stopping.wait(self.pause):
            self.acknowledged.append(self.retry(write_next))

    def progress(self):
        # The first of the two writes may have begun before the fault.
        goal = len(self.acknowledged) + 2
        while len(self.acknowledged) < goal:
            assert self.writer.is_alive(), "the writer failed"
            time.sleep(0.1)

    def missing(self):
        return sorted(set(self.acknowledged) - self.retry(lambda client: set(client.read())))

    def verify(self):
        self.stopping.set()
        self.writer.join()
        assert not (lost := self.missing()), f"lost records: {lost}"
        self.retry(lambda client: client.delete(self.acknowledged[0]))
        assert self.missing() == self.acknowledged[:1], "the check overlooks a deleted record"


def run(connect, pause=0.2):
    ledger = None
    for line in sys.stdin:
        command, service = json.loads(line)
        ledger = ledger or Ledger(connect, service, pause)
        ledger.service = service
        signal.alarm(PATIENCE_SECONDS)
        getattr(ledger, command)()
        signal.alarm(0)
        print(len(ledger.acknowledged), flush=True)
