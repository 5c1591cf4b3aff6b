"""Runs command tasks with the scheduler driver of pymesos.

    scheduler.py MASTER [PRINCIPAL SECRET]
"""

import sys

from steps import LONG_FILTER, Steps, command_task, scalar

steps = Steps(*sys.argv[1:])
driver = steps.driver
steps.start()
driver.launchTasks(steps.offer().id, [], LONG_FILTER)  # Launching no tasks declines the offer.

driver.reviveOffers()
offer = steps.offer()
driver.launchTasks(offer.id, [command_task("true", offer, "true")], LONG_FILTER)
steps.expect_states("true", "TASK_STARTING", "TASK_RUNNING", "TASK_FINISHED")

driver.reviveOffers()
offer = steps.offer()
launch = dict(task_infos=[command_task("three", offer, "exit 3")])
driver.acceptOffers(offer.id, [dict(type="LAUNCH", launch=launch)], LONG_FILTER)
steps.expect_states("three", "TASK_STARTING", "TASK_RUNNING", "TASK_FAILED")

driver.reviveOffers(["*"])
offer = steps.offer()
driver.launchTasks(offer.id, [command_task("killed", offer, "exec sleep 1000")], LONG_FILTER)
steps.expect_states("killed", "TASK_STARTING", "TASK_RUNNING")
driver.reconcileTasks([dict(task_id=dict(value="killed"))])
steps.expect_states("killed", "TASK_RUNNING")
driver.reconcileTasks([])
steps.expect_states("killed", "TASK_RUNNING")
driver.killTask(dict(value="killed"))
steps.expect_states("killed", "TASK_KILLED")

driver.reconcileTasks([dict(task_id=dict(value="never was"))])
steps.expect_states("never was", "TASK_LOST")
driver.killTask(dict(value="nor was this"))
steps.expect_states("nor was this", "TASK_LOST")

driver.suppressOffers(["*"])
driver.reviveOffers()
driver.declineOffer(steps.offer().id, LONG_FILTER)
driver.requestResources([dict(resources=[scalar("cpus", 1)])])

driver.reviveOffers()
offer = steps.offer()
driver.launchTasks(offer.id, [command_task("too much", offer, "true", cpus=1000)], LONG_FILTER)
steps.expect_states("too much", "TASK_ERROR")
steps.finish()
