"""Messages for revocable resources and preemption."""

import unittest

import mezzo
from mezzo import v1


class EvictionTest(unittest.TestCase):
    def test_revocable_marks_a_copy(self):
        cpus = mezzo.scalar("cpus", 1)
        self.assertTrue(mezzo.revocable(cpus).HasField("revocable"))
        self.assertFalse(cpus.HasField("revocable"))

    def test_min_offer_is_one_alternative(self):
        info = v1.FrameworkInfo(offer_filters={"web": mezzo.min_offer(cpus=2, mem=64)})
        (minimum,) = info.offer_filters["web"].min_allocatable_resources.quantities
        amounts = {name: amount.value for name, amount in minimum.quantities.items()}
        self.assertEqual(amounts, {"cpus": 2, "mem": 64})

    def test_demand_has_amounts_and_preempts_only_on_request(self):
        demand = mezzo.demand(cpus=2, ports=1)
        amounts = {name: amount.value for name, amount in demand.quantities.items()}
        self.assertEqual((amounts, demand.preempt), ({"cpus": 2, "ports": 1}, False))
        self.assertTrue(mezzo.demand(cpus=2, preempt=True).preempt)

    def test_reason_marks_an_eviction(self):
        status = v1.TaskStatus(state=v1.TASK_GONE)
        self.assertFalse(mezzo.was_evicted(status))
        status.reason = v1.TaskStatus.REASON_CONTAINER_PREEMPTED
        self.assertTrue(mezzo.was_evicted(status))
