"""A pymesos executor that carries out its framework's commands.

A task's data selects its behaviour: `finish` ends at once, `wait` ends on a kill or the message `finish TASK`, and
`crash` exits the executor.
"""

import os
import sys
import threading
import time

from addict import Dict
from pymesos import Executor, MesosExecutorDriver, decode_data, encode_data


class ScriptedExecutor(Executor):
    def __init__(self):
        self.running_tasks = {}

    def report(self, driver, text):
        print(text, flush=True)
        driver.sendFrameworkMessage(encode_data(text.encode()))

    @staticmethod
    def update(driver, task_id, state):
        update = Dict()
        update.task_id.value = task_id
        update.state = state
        update.timestamp = time.time()
        driver.sendStatusUpdate(update)

    def registered(self, driver, executor_info, framework_info, agent_info):
        environment = " ".join(f"{name}={value}" for name, value in sorted(os.environ.items()))
        print(environment, flush=True)
        run_in_thread(self.report, driver, f"registered {executor_info.executor_id.value} pid {os.getpid()}")

    def reregistered(self, driver, agent_info):
        run_in_thread(self.report, driver, f"reregistered pid {os.getpid()}")

    def launchTask(self, driver, task):
        run_in_thread(self.run, driver, task)

    def launchTaskGroup(self, driver, tasks):
        run_in_thread(self.report, driver, "group " + " ".join(task.task_id.value for task in tasks))
        for task in tasks:
            run_in_thread(self.run, driver, task)

    def run(self, driver, task):
        task_id = task.task_id.value
        self.running_tasks[task_id] = True
        self.update(driver, task_id, "TASK_RUNNING")
        behaviour = decode_data(task.data).decode() if task.data else "wait"
        if behaviour == "finish":
            self.end_task(driver, task_id, "TASK_FINISHED")
        elif behaviour == "crash":
            os._exit(7)

    def end_task(self, driver, task_id, state):
        if self.running_tasks.pop(task_id, None):
            self.update(driver, task_id, state)

    def killTask(self, driver, task_id):
        run_in_thread(self.end_task, driver, task_id.value, "TASK_KILLED")

    def frameworkMessage(self, driver, message):
        words = decode_data(message).decode().split()
        if words[0] == "finish":
            run_in_thread(self.end_task, driver, words[1], "TASK_FINISHED")
        else:
            run_in_thread(self.report, driver, "heard " + " ".join(words))

    def shutdown(self, driver):
        print("asked to end", flush=True)

    def error(self, driver, message):
        print("error", message, flush=True)


def run_in_thread(function, *arguments):
    """Runs `function` in a new thread. Driver calls wait for the connection, so they must not block its thread."""
    threading.Thread(target=function, args=arguments, daemon=True).start()


if __name__ == "__main__":
    import logging

    logging.basicConfig(level=logging.INFO, stream=sys.stderr)
    MesosExecutorDriver(ScriptedExecutor(), use_addict=True).run()
