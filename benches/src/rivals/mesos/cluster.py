"""Runs a Mesos master and agent in this process. Both read their flags from MESOS_* variables."""

import signal

from mesos.interface import Scheduler, mesos_pb2
from mesos.scheduler import MesosSchedulerDriver

# Creating a driver for the master "local" starts the cluster. The driver itself never starts, so it takes no offers.
driver = MesosSchedulerDriver(Scheduler(), mesos_pb2.FrameworkInfo(user="root", name="unused"), "local")
signal.pause()
