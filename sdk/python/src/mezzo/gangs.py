"""Gangs: tasks that are placed together or not at all, with optimistic offers."""

import logging
import random
import threading
from collections import Counter, deque
from contextlib import contextmanager
from typing import Deque, Dict, Iterable, List, Optional, Sequence, Set

from mezzo import v1
from mezzo.errors import CallRefused, Disconnected
from mezzo.scheduler import Scheduler, SchedulerDriver
from mezzo.tasks import is_terminal

_log = logging.getLogger("mezzo")

# In a busy cluster, freed resources are offered before a commit can take them.
_FAILURES_BEFORE_REVIVE = 3
# Also the longest time to hold an offer, so that two gangs cannot wait for each other.
_RETRY_S = 1.0

Gang = List[v1.TaskInfo]
Unused = Dict[str, Sequence[v1.Resource]]


class GangScheduler(Scheduler):
    """Places gangs in the order of submission, and kills the rest of a gang if a task fails.

    The framework needs the capability OPTIMISTIC_OFFERS. Override `task_update` and `refused`.
    An override of a callback of `Scheduler` must call the inherited method.
    """

    def __init__(self, role: str = "*"):
        self._role = role
        self._lock = threading.RLock()
        self._driver: Optional[SchedulerDriver] = None
        self._timer: Optional[threading.Timer] = None
        self._unused: Unused = {}
        self._offers: Dict[str, v1.Offer] = {}
        self._is_revived: Optional[bool] = None
        self._failures = 0
        self._waiting: Deque[Gang] = deque()
        # The tasks of the first waiting gang, while its commit has no result.
        self._undecided: Set[str] = set()
        self._members: Dict[str, Set[str]] = {}
        self._doomed: Set[str] = set()

    def submit(self, tasks: Iterable[v1.TaskInfo]) -> None:
        """Queues a gang of up to 1,000 tasks, whose `agent_id` is set later. Thread-safe."""
        with self._changing():
            self._waiting.append(list(tasks))

    def place(self, gang: Gang, unused: Unused) -> bool:
        """Sets each task's `agent_id` to a key of `unused`. Returns False if they do not fit.

        The default spreads over random agents, and counts only unreserved scalar resources.
        """
        order = random.sample(list(unused), len(unused))
        agents = deque((agent, _amounts(unused[agent])) for agent in order)
        for task in gang:
            needed = _amounts(task.resources)
            for _ in order:
                agents.rotate()
                agent, left = agents[0]
                if not needed - left:
                    left.subtract(needed)
                    task.agent_id.value = agent
                    break
            else:
                return False
        return True

    def task_update(self, driver: SchedulerDriver, status: v1.TaskStatus) -> None:
        """Called with a status update of a placed task."""

    def refused(self, driver: SchedulerDriver, gang: Gang, error: CallRefused) -> None:
        """Called, in any thread, for an invalid or unauthorized gang. It is not retried."""
        _log.error("%s", error)

    def subscribed(self, driver, framework_id, master):
        with self._changing():
            self._driver, self._is_revived = driver, None
            if self._undecided:
                driver.reconcile((task, None) for task in self._undecided)
            self._kill(driver, self._doomed)

    def disconnected(self, driver, reason):
        with self._lock:
            self._driver, self._unused, self._offers = None, {}, {}

    def availability(self, driver, update):
        with self._changing():
            if update.reset:
                self._unused.clear()
            for agent_id in update.removed:
                self._unused.pop(agent_id.value, None)
            self._unused.update((item.agent_info.id.value, item.unused) for item in update.agents)

    def offers(self, driver, offers):
        with self._changing():
            self._offers.update((offer.id.value, offer) for offer in offers)

    def rescinded(self, driver, offer_id):
        with self._lock:
            self._offers.pop(offer_id.value, None)

    def commit_result(self, driver, result):
        with self._changing():
            if result.id not in self._undecided:
                return
            self._undecided.clear()
            if result.conflicts:
                self._failures += 1
                self._unused.update((item.agent_id.value, item.unused) for item in result.conflicts)
            else:
                self._record_placed()
            self._decline(driver, 5.0 if result.conflicts else 0.0)

    def update(self, driver, status):
        task = status.task_id.value
        has_ended = is_terminal(status.state) or status.state == v1.TASK_UNKNOWN
        with self._changing():
            # After a lost result, one known task proves that the master placed the gang.
            if task in self._undecided:
                if has_ended and not status.HasField("agent_id"):
                    self._undecided.remove(task)
                    return
                self._record_placed()
            if has_ended:
                self._doomed.discard(task)
                rest = self._members.pop(task, set())
                rest.discard(task)
                if status.state != v1.TASK_FINISHED:
                    self._kill(driver, rest - self._doomed)
        self.task_update(driver, status)

    def _record_placed(self) -> None:
        tasks = {task.task_id.value for task in self._waiting.popleft()}
        self._members.update(dict.fromkeys(tasks, tasks))
        self._undecided, self._failures = set(), 0

    def _kill(self, driver: SchedulerDriver, tasks: Set[str]) -> None:
        self._doomed |= tasks
        for task in tasks:
            driver.kill(v1.TaskID(value=task))

    def _decline(self, driver: SchedulerDriver, refuse_seconds: float) -> None:
        offers, self._offers = self._offers, {}
        if offers:
            driver.decline([offer.id for offer in offers.values()], refuse_seconds)

    @contextmanager
    def _changing(self, is_retry: bool = False):
        """Locks the state for a change, and then makes the calls that have become due."""
        with self._lock:
            try:
                yield
                if self._driver is not None:
                    self._advance(self._driver, is_retry)
            except Disconnected as error:
                _log.debug("the next subscription repeats the call: %s", error)

    def _advance(self, driver: SchedulerDriver, is_retry: bool) -> None:
        if self._waiting and self._timer is None:
            self._timer = threading.Timer(_RETRY_S, self._retry)
            self._timer.daemon = True
            self._timer.start()
        keeps_failing = self._failures >= _FAILURES_BEFORE_REVIVE
        if self._waiting and not self._undecided:
            gang = self._waiting[0]
            offered = {offer.agent_id.value: offer.resources for offer in self._offers.values()}
            uses_view = is_retry or not keeps_failing
            if self.place(gang, offered) or (uses_view and self.place(gang, self._unused)):
                self._commit(driver, gang)
        wants_offers = bool(self._waiting and (keeps_failing or self._is_revived))
        if wants_offers != self._is_revived:
            (driver.revive if wants_offers else driver.suppress)()
            self._is_revived = wants_offers
        if is_retry or not wants_offers:
            self._decline(driver, 5.0)

    def _commit(self, driver: SchedulerDriver, gang: Gang) -> None:
        self._undecided = {task.task_id.value for task in gang}
        try:
            driver.commit(min(self._undecided, default=""), self._role, gang)
        except Disconnected:
            driver.reconcile((task, None) for task in self._undecided)
        except CallRefused as error:
            self._undecided.clear()
            if error.code != 503:
                self.refused(driver, self._waiting.popleft(), error)

    def _retry(self) -> None:
        with self._changing(is_retry=True):
            self._timer = None
            self._failures += bool(self._waiting)


def _amounts(resources: Iterable[v1.Resource]) -> Counter:
    """Sums the unreserved scalars in thousandths, which is the master's precision."""
    amounts: Counter = Counter()
    for resource in resources:
        if resource.role == "*" and not resource.reservations:
            key = (resource.name, resource.HasField("revocable"))
            amounts[key] += round(resource.scalar.value * 1000)
    return amounts
