"""Runs a pymesos scheduler step by step, so that its transcript is the same in every run: each step
waits for its result.
"""

import queue
import sys

from addict import Dict
from pymesos import MesosSchedulerDriver, Scheduler

TIMEOUT_S = 60
LONG_FILTER = {"refuse_seconds": 3600.0}


class Recorder(Scheduler):
    """Queues all callbacks for the thread that runs the steps."""

    def __init__(self):
        self.events = queue.Queue()

    def registered(self, driver, framework_id, master_info):
        self.events.put(("registered", framework_id))

    def reregistered(self, driver, master_info):
        self.events.put(("reregistered", master_info))

    def resourceOffers(self, driver, offers):
        self.events.put(("offers", offers))

    def inverseOffers(self, driver, offers):
        self.events.put(("inverse offers", offers))

    def offerRescinded(self, driver, offer_id):
        self.events.put(("rescinded", offer_id))

    def statusUpdate(self, driver, update):
        self.events.put(("update", update))

    def operationStatusUpdate(self, driver, status):
        self.events.put(("operation", status))

    def frameworkMessage(self, driver, executor_id, agent_id, data):
        self.events.put(("message", data))

    def executorLost(self, driver, executor_id, agent_id, status):
        self.events.put(("executor lost", status))

    def slaveLost(self, driver, agent_id):
        self.events.put(("agent lost", agent_id))

    def error(self, driver, message):
        self.events.put(("error", message))


class Steps:
    """A driver and the events that it received. Authenticates if a principal and a secret are given."""

    def __init__(self, master, principal=None, secret=None, **framework):
        self.scheduler = Recorder()
        framework = Dict(user="root", name="pymesos", hostname="localhost", **framework)
        self.driver = MesosSchedulerDriver(
            self.scheduler,
            framework,
            master,
            use_addict=True,
            implicit_acknowledgements=False,
            principal=principal,
            secret=secret,
        )

    def expect(self, expected_kind):
        kind, value = self.scheduler.events.get(timeout=TIMEOUT_S)
        if kind != expected_kind:
            sys.exit("expected %s, got %s: %s" % (expected_kind, kind, value))
        return value

    def start(self):
        self.driver.start()
        return self.expect("registered")

    def offer(self):
        (offer,) = self.expect("offers")
        # Suppress offers of freed resources until the script revives them.
        self.driver.suppressOffers()
        return offer

    def expect_states(self, task, *states):
        """Expects one update of `task` for each state, in order, and acknowledges each update."""
        for state in states:
            update = self.expect("update")
            if (update.task_id.value, update.state) != (task, state):
                sys.exit("expected %s %s, got %s" % (task, state, update))
            self.driver.acknowledgeStatusUpdate(update)

    def finish(self):
        self.driver.stop()
        self.driver.join()
        print("all went as it should")


def scalar(name, value, **extra):
    return dict(name=name, type="SCALAR", scalar=dict(value=value), **extra)


def task(name, offer, cpus=0.1):
    task = Dict()
    task.task_id.value = name
    task.agent_id.value = offer.agent_id.value
    task.name = name
    task.resources = [scalar("cpus", cpus), scalar("mem", 32)]
    return task


def command_task(name, offer, command, **extra):
    task_info = task(name, offer, **extra)
    task_info.command.shell = True
    task_info.command.value = command
    return task_info
