"""A framework that finds the leading master in ZooKeeper, and finds the new leader after a failover.

    failover.py zk://HOST:PORT/PATH
"""

import sys

from steps import LONG_FILTER, Steps, command_task

steps = Steps(sys.argv[1])
driver = steps.driver


def expect(expected_kind):
    """Like steps.expect, but skips the updates that a new leader repeats for the task "stays"."""
    while True:
        kind, value = steps.scheduler.events.get(timeout=60)
        if kind == expected_kind:
            return value
        if kind != "update" or value.task_id.value != "stays":
            sys.exit("expected %s, got %s: %s" % (expected_kind, kind, value))
        driver.acknowledgeStatusUpdate(value)


steps.start()
offer = steps.offer()
driver.launchTasks(offer.id, [command_task("stays", offer, "exec sleep 1000")], LONG_FILTER)
steps.expect_states("stays", "TASK_STARTING", "TASK_RUNNING")
print("its task runs", flush=True)

expect("reregistered")
(offer,) = expect("offers")
driver.suppressOffers()
driver.launchTasks(offer.id, [command_task("after", offer, "exit 3")], LONG_FILTER)
for state in "TASK_STARTING", "TASK_RUNNING", "TASK_FAILED":
    update = steps.expect("update")
    if (update.task_id.value, update.state) != ("after", state):
        sys.exit("expected after %s, got %s" % (state, update))
    driver.acknowledgeStatusUpdate(update)
driver.reconcileTasks([dict(task_id=dict(value="stays"))])
steps.expect_states("stays", "TASK_RUNNING")
driver.killTask(dict(value="stays"))
steps.expect_states("stays", "TASK_KILLED")
steps.finish()
