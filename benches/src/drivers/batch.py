"""Usage: batch.py MASTER COUNT

Runs COUNT tasks through Mesos' original driver (Python 2). Prints the seconds from the first offer to the last update.
"""
import sys
import time

from mesos.interface import Scheduler, mesos_pb2 as pb
from mesos.scheduler import MesosSchedulerDriver

DEMAND = {'cpus': 0.1, 'mem': 32}


def new_task(number):
    task = pb.TaskInfo(name='bench', task_id=pb.TaskID(value='task.%d' % number))
    task.command.CopyFrom(pb.CommandInfo(shell=False, value='/bin/true', arguments=['/bin/true']))
    for name, amount in DEMAND.items():
        task.resources.add(name=name, type=pb.Value.SCALAR).scalar.value = amount
    return task


class Batch(Scheduler):
    def __init__(self, count):
        self.waiting = map(new_task, range(count))
        self.unfinished = count
        self.begin = None

    def resourceOffers(self, driver, offers):
        self.begin = self.begin or time.time()
        for offer in offers:
            if not self.waiting:
                return
            free = {resource.name: resource.scalar.value for resource in offer.resources}
            fitting = min(int(round(free.get(name, 0) / amount, 3)) for name, amount in DEMAND.items())
            tasks, self.waiting = self.waiting[:fitting], self.waiting[fitting:]
            for task in tasks:
                task.slave_id.value = offer.slave_id.value
            driver.launchTasks(offer.id, tasks, pb.Filters(refuse_seconds=0 if tasks else 5))

    def statusUpdate(self, driver, status):
        assert status.state in (pb.TASK_STARTING, pb.TASK_RUNNING, pb.TASK_FINISHED), str(status)
        self.unfinished -= status.state == pb.TASK_FINISHED
        if not self.unfinished:
            print(time.time() - self.begin)
            driver.stop()


MesosSchedulerDriver(Batch(int(sys.argv[2])), pb.FrameworkInfo(user='root', name='bench'), sys.argv[1]).run()
