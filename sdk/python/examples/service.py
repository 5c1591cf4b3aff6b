"""Keeps one command running, even across restarts of this scheduler.

    python service.py HOST:PORT FILE COMMAND
"""

import getpass
import json
import sys
import time
from pathlib import Path

from mezzo import Identity, Scheduler, SchedulerDriver, is_terminal, scalar, state_name, v1


class Service(Scheduler):
    def __init__(self, command, file):
        self.command = command
        self.file = file
        # State that must survive a restart of this scheduler.
        self.record = json.loads(file.read_text()) if file.exists() else {}

    def write(self, **changes):
        self.record.update(changes)
        new = self.file.with_suffix(".new")
        new.write_text(json.dumps(self.record))
        new.replace(self.file)

    def subscribed(self, driver, framework_id, master):
        self.write(framework=framework_id)
        # Ask for the task's state. Launch no replacement until the answer arrives.
        task = self.record.get("task")
        driver.reconcile([(task, None)] if task else [])

    def offers(self, driver, offers):
        for offer in offers:
            cpus = sum(r.scalar.value for r in offer.resources if r.name == "cpus")
            if self.record.get("task") or cpus < 0.1:
                driver.decline([offer.id])
                continue
            task = v1.TaskInfo(
                name="service",
                task_id=v1.TaskID(value=f"service.{time.time_ns()}"),
                agent_id=offer.agent_id,
                resources=[scalar("cpus", 0.1), scalar("mem", 32)],
                command=v1.CommandInfo(value=self.command),
            )
            # Save the id first, so that reconciliation can detect a lost launch.
            self.write(task=task.task_id.value)
            driver.launch(offer, [task])

    def update(self, driver, status):
        print(f"{status.task_id.value}: {state_name(status.state)}", flush=True)
        is_over = is_terminal(status.state) or status.state == v1.TASK_UNKNOWN
        if is_over and status.task_id.value == self.record.get("task"):
            self.write(task=None)


def main():
    master, file, command = sys.argv[1:]
    service = Service(command, Path(file))
    framework = v1.FrameworkInfo(name="service", user=getpass.getuser(), failover_timeout=86400)
    if "framework" in service.record:
        framework.id.value = service.record["framework"]
    SchedulerDriver(service, framework, master, identity=Identity.from_environment()).run()


if __name__ == "__main__":
    main()
