"""A framework that runs a pod whose two tasks exchange a file.

Start a cluster with `mezzo dev`, then: python pod.py [HOST:PORT]
"""

import getpass
import os
import sys

import mezzo
from mezzo import v1

COMMANDS = {
    "writer": "echo hello > shared/greeting",
    "reader": "until grep -s hello shared/greeting; do sleep 0.1; done",
}


def task(name, agent_id):
    return v1.TaskInfo(
        name=name,
        task_id=v1.TaskID(value=name),
        agent_id=agent_id,
        resources=[mezzo.scalar("cpus", 0.1), mezzo.scalar("mem", 32.0)],
        command=v1.CommandInfo(value=COMMANDS[name]),
        container=mezzo.container(volumes=[mezzo.pod_volume("files", "shared")]),
    )


class Greeter(mezzo.Scheduler):
    def __init__(self):
        self.launched = False
        self.unfinished = set(COMMANDS)

    def offers(self, driver, offers):
        for offer in offers:
            if self.launched:
                driver.decline([offer.id])
                continue
            # hello.py shows how to check first that an offer is large enough.
            tasks = [task(name, offer.agent_id) for name in COMMANDS]
            driver.launch_group(offer, mezzo.pod("greeter"), tasks)
            self.launched = True

    def update(self, driver, status):
        print(f"{status.task_id.value}: {mezzo.state_name(status.state)}", flush=True)
        if mezzo.is_terminal(status.state):
            self.unfinished.discard(status.task_id.value)
        if not self.unfinished:
            driver.stop()


def main():
    master = (sys.argv[1:] or [os.environ.get("MEZZO_MASTER", "127.0.0.1:5050")])[0]
    framework = v1.FrameworkInfo(name="pod", user=getpass.getuser())
    identity = mezzo.Identity.from_environment()
    mezzo.SchedulerDriver(Greeter(), framework, master, identity=identity).run()


if __name__ == "__main__":
    main()
