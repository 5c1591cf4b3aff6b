"""Runs tasks on a custom executor. The scheduler and the executor both use pymesos.

    executors.py MASTER AGENT

The executor connects to its agent at the address AGENT.
"""

import os
import sys

from addict import Dict
from pymesos import encode_data
from steps import LONG_FILTER, Steps, scalar, task

EXECUTOR = os.path.join(os.path.dirname(os.path.abspath(__file__)), "executor.py")


def executor(agent):
    executor = Dict()
    executor.executor_id.value = "obedient"
    executor.name = "obedient"
    executor.command.value = "exec %s %s %s" % (sys.executable, EXECUTOR, agent)
    executor.resources = [scalar("cpus", 0.1), scalar("mem", 64)]
    return executor


steps = Steps(sys.argv[1])
driver = steps.driver
executor_info = executor(sys.argv[2])


def launch(name):
    """Launches a task of the executor on the next offer."""
    offer = steps.offer()
    task_info = task(name, offer)
    task_info.executor = executor_info
    task_info.data = encode_data(name.encode())
    driver.launchTasks(offer.id, [task_info], LONG_FILTER)
    steps.expect_states(name, "TASK_RUNNING")
    return offer.agent_id


def send_message(agent_id, message):
    """Sends a message to the executor."""
    driver.sendFrameworkMessage(executor_info.executor_id, agent_id, encode_data(message))


steps.start()
agent_id = launch("one")
send_message(agent_id, b"hello")
reply = steps.expect("message")
if reply != encode_data(b"hello"):
    sys.exit("the executor replied %s" % reply)

driver.reviveOffers()
launch("two")
send_message(agent_id, b"finish two")
steps.expect_states("two", "TASK_FINISHED")

# The acknowledgement of a terminal update may reach the executor after the next event, but never after a launch.
driver.reviveOffers()
launch("three")
driver.killTask(dict(value="one"))
steps.expect_states("one", "TASK_KILLED")

driver.reviveOffers()
launch("four")
send_message(agent_id, b"exit")
# The executor's exit is reported before the updates of its tasks. Wait for all events before acknowledging, so that the
# order in the transcript is stable.
status = steps.expect("executor lost")
if status != 7 << 8:
    sys.exit("the executor ended with %s" % status)
updates = [steps.expect("update") for _ in range(2)]
if sorted((update.task_id.value, update.state) for update in updates) != [("four", "TASK_FAILED"), ("three", "TASK_FAILED")]:
    sys.exit("the tasks ended with %s" % updates)
for update in updates:
    driver.acknowledgeStatusUpdate(update)
steps.finish()
