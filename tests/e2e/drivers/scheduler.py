"""Usage: scheduler.py MASTER

A scheduler on Mesos' original driver (Python 2). It executes each line of its input, and prints a line per callback.
"""
import os
import sys
from Queue import Queue

from mesos.interface import Scheduler, mesos_pb2 as pb
from mesos.scheduler import MesosSchedulerDriver

offers = Queue()


def report(*words):
    os.write(1, ' '.join(map(str, words)) + '\n')


class Reporter(Scheduler):
    def __init__(self, implicit):
        self.implicit = implicit

    def registered(self, driver, framework, master):
        report('registered', framework.value)
        report('leader', master.pid)

    def disconnected(self, driver):
        offers.queue.clear()
        report('disconnected')

    def resourceOffers(self, driver, received):
        map(offers.put, received)

    def offerRescinded(self, driver, offer):
        report('rescinded')

    def statusUpdate(self, driver, status):
        if not self.implicit:
            driver.acknowledgeStatusUpdate(status)
        kind = 'reconciled' if status.reason == status.REASON_RECONCILIATION else 'update'
        report(kind, status.task_id.value, pb.TaskState.Name(status.state), status.message)

    def frameworkMessage(self, driver, executor, agent, data):
        report('message', data)

    def executorLost(self, driver, executor, agent, status):
        report('executor lost', executor.value, status)

    def slaveLost(self, driver, agent):
        report('agent lost')

    def error(self, driver, message):
        report('error', message)


def start(id=None, implicit=True, **credential):
    global driver
    info = pb.FrameworkInfo(user='root', name='original', failover_timeout=600, checkpoint=True)
    if id:
        info.id.value = id
    credentials = [pb.Credential(**credential)] if credential else []
    driver = MesosSchedulerDriver(Reporter(implicit), info, sys.argv[1], implicit, *credentials)
    driver.start()


def launch(name, command, executor=False, network=None):
    global agent
    offer = offers.get()
    agent = offer.slave_id
    task = pb.TaskInfo(name=name, task_id=pb.TaskID(value=name), slave_id=agent)
    for resource, amount in ('cpus', 0.5), ('mem', 64):
        task.resources.add(name=resource, type=pb.Value.SCALAR).scalar.value = amount
    if executor:
        task.executor.executor_id.value = name
        task.executor.resources.extend(task.resources)
    if network:
        task.executor.container.type = pb.ContainerInfo.MESOS
        task.executor.container.network_infos.add(name=network)
    (task.executor if executor else task).command.value = command
    driver.launchTasks(offer.id, [task], pb.Filters(refuse_seconds=0))


def kill(name):
    driver.killTask(pb.TaskID(value=name))


def send(executor, data):
    driver.sendFrameworkMessage(pb.ExecutorID(value=executor), agent, data)


for line in iter(sys.stdin.readline, ''):
    exec(line)
