"""A framework that launches three workers together, and gives each more memory once it runs.

Start a cluster with `mezzo dev`, then: python gang.py [HOST:PORT]
"""

import getpass
import os
import sys

import mezzo
from mezzo import v1

WORKERS = ["worker.0", "worker.1", "worker.2"]


def task(name):
    return v1.TaskInfo(
        name=name,
        task_id=v1.TaskID(value=name),
        resources=[mezzo.scalar("cpus", 0.1), mezzo.scalar("mem", 32.0)],
        command=v1.CommandInfo(value="exec sleep 1000"),
    )


class Trainer(mezzo.GangScheduler):
    def __init__(self):
        super().__init__()
        self.small, self.live = set(WORKERS), set(WORKERS)
        self.submit(task(name) for name in WORKERS)

    def task_update(self, driver, status):
        name = status.task_id.value
        print(f"{name}: {mezzo.state_name(status.state)} {status.message}", flush=True)
        if mezzo.is_terminal(status.state):
            self.live.discard(name)
            if not self.live:
                driver.stop()
        elif status.HasField("size"):
            self.small.discard(name)
            if not self.small:
                # The loss of one worker ends the whole gang.
                driver.kill(status.task_id)
        elif status.state == v1.TASK_RUNNING:
            driver.resize(status.task_id, {"mem": 64})


def main():
    master = (sys.argv[1:] or [os.environ.get("MEZZO_MASTER", "127.0.0.1:5050")])[0]
    framework = v1.FrameworkInfo(name="gang", user=getpass.getuser())
    framework.capabilities.add(type=v1.FrameworkInfo.Capability.OPTIMISTIC_OFFERS)
    identity = mezzo.Identity.from_environment()
    mezzo.SchedulerDriver(Trainer(), framework, master, identity=identity).run()


if __name__ == "__main__":
    main()
