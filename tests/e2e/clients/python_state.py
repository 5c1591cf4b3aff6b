"""Uses keys, a lease and DNS names through the master at the address in the first argument."""

import queue
import sys
import threading
import unittest

import mezzo
from mezzo import v1

MASTER = sys.argv[1]
expect = unittest.TestCase()
events = queue.Queue()


class Scheduler(mezzo.Scheduler):
    def subscribed(self, driver, framework_id, master):
        events.put(framework_id)


namespace = mezzo.Namespace(MASTER, "shop")
with namespace.acquire("first:1", ttl=600) as lease:
    version = lease.write({"a": bytes(2 << 20), "b": b"", "c": b"3"})
    lease.write({"c": None}, versions={"c": version})
    expect.assertRaises(mezzo.Conflict, lease.write, {"a": b""}, versions={"a": 0})
    expect.assertRaises(mezzo.Fenced, namespace.write, {"a": b""})
    expect.assertRaises(mezzo.CallRefused, lease.write, {"": b""})
    expect.assertEqual([entry.key for entry in namespace.list()], ["a", "b"])

    framework = v1.FrameworkInfo(name="shop", user="nobody")
    driver = mezzo.SchedulerDriver(Scheduler(), framework, MASTER, lease=lease)
    driver.start()
    framework_id = events.get()
    lease.publish(framework_id, [v1.state.Name(name="DB", addresses=["10.0.0.1"])])
    expect.assertEqual([name.name for name in lease.published(framework_id)], ["db"])

    def stand_by():
        events.put(namespace.acquire("second:1", ttl=600, standby=events.put))

    threading.Thread(target=stand_by, daemon=True).start()
    expect.assertEqual(events.get(), "first:1")

expect.assertEqual(events.get().get("b").version, version)
expect.assertEqual(namespace.holder().address, "second:1")
expect.assertRaises(mezzo.Fenced, lease.get, "b")
expect.assertRaises(mezzo.Ended, driver.join)
