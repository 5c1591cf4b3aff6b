"""An executor that uses the executor driver of pymesos.

    executor.py AGENT

A task runs until it is killed or a message arrives: `finish TASK` ends it, `exit` ends the executor
with all its tasks. Any other message is sent back.
"""

import os
import sys

# The driver reads the agent's address from this variable. Point it at the recording proxy.
os.environ["MESOS_AGENT_ENDPOINT"] = sys.argv[1]

from addict import Dict  # noqa: E402
from pymesos import Executor, MesosExecutorDriver, decode_data  # noqa: E402


class ScriptedExecutor(Executor):
    def launchTask(self, driver, task):
        self.update(driver, task.task_id, "TASK_RUNNING")

    def killTask(self, driver, task_id):
        self.update(driver, task_id, "TASK_KILLED")

    def frameworkMessage(self, driver, message):
        words = decode_data(message).decode().split()
        if words[0] == "finish":
            self.update(driver, Dict(value=words[1]), "TASK_FINISHED", "there was nothing to do")
        elif words[0] == "exit":
            os._exit(7)
        else:
            driver.sendFrameworkMessage(message)

    @staticmethod
    def update(driver, task_id, state, message=None):
        update = Dict()
        update.task_id.value = task_id.value
        update.state = state
        if message:
            update.message = message
        driver.sendStatusUpdate(update)


MesosExecutorDriver(ScriptedExecutor(), use_addict=True).run()
