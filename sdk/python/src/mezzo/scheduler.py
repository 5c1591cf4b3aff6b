"""Schedulers: the part of a framework that decides what runs where."""

import contextlib
import logging
import threading
from typing import Dict, Iterable, List, Optional, Sequence, Tuple

from mezzo import v1
from mezzo.addresses import MASTER_PORT, Address, Detector
from mezzo.backoff import Backoff
from mezzo.connection import Connection, open_any
from mezzo.driver import Driver
from mezzo.errors import CallRefused, Disconnected, Ended, MezzoError
from mezzo.identity import Identity
from mezzo.reconciliation import Reconciliation
from mezzo.state import Lease
from mezzo.succession import watch_leader
from mezzo.tasks import scalar

_log = logging.getLogger("mezzo")

_PATH = "/api/v1/scheduler"
_FIRST_PAUSE_S = 0.005
_MAX_PAUSE_S = 10.0
_HEARTBEAT_S = 15.0

Call = v1.scheduler.Call
Event = v1.scheduler.Event


class Scheduler:
    """The callbacks of a scheduler. Override those that you need.

    Callbacks run one at a time in the driver's thread. An exception from a callback ends the
    driver.
    """

    def subscribed(
        self, driver: "SchedulerDriver", framework_id: str, master: Optional[v1.MasterInfo]
    ) -> None:
        """Called after each subscription, including reconnections. Earlier offers are invalid."""

    def offers(self, driver: "SchedulerDriver", offers: Sequence[v1.Offer]) -> None:
        """Called with offers to accept or decline. The default declines them."""
        driver.decline([offer.id for offer in offers])

    def inverse_offers(self, driver: "SchedulerDriver", offers: Sequence[v1.InverseOffer]) -> None:
        """Called with requests to release resources before maintenance."""

    def rescinded(self, driver: "SchedulerDriver", offer_id: v1.OfferID) -> None:
        """Called when an offer is no longer valid."""

    def inverse_rescinded(self, driver: "SchedulerDriver", offer_id: v1.OfferID) -> None:
        """Called when an inverse offer is no longer valid."""

    def update(self, driver: "SchedulerDriver", status: v1.TaskStatus) -> None:
        """Called with a task status update, which is then acknowledged by default."""

    def operation_update(self, driver: "SchedulerDriver", status: v1.OperationStatus) -> None:
        """Called with an operation status update, which is then acknowledged by default."""

    def message(
        self,
        driver: "SchedulerDriver",
        agent_id: v1.AgentID,
        executor_id: v1.ExecutorID,
        data: bytes,
    ) -> None:
        """Called with data from an executor."""

    def failure(
        self,
        driver: "SchedulerDriver",
        agent_id: Optional[v1.AgentID],
        executor_id: Optional[v1.ExecutorID],
        status: Optional[int],
    ) -> None:
        """Called when an agent was removed or, if `executor_id` is set, an executor ended."""

    def availability(self, driver: "SchedulerDriver", update: Event.Availability) -> None:
        """Called with changes of the unused resources, if the framework has OPTIMISTIC_OFFERS."""

    def commit_result(self, driver: "SchedulerDriver", result: Event.CommitResult) -> None:
        """Called with the outcome of a commit. With conflicts, no task was placed."""

    def agent_conditions(self, driver: "SchedulerDriver", update: Event.AgentConditions) -> None:
        """Called when agents go silent, shut down or return. Needs AGENT_CONDITIONS."""

    def reconciled(self, driver: "SchedulerDriver") -> None:
        """Called when every task passed to `SchedulerDriver.reconcile` has had an update."""

    def disconnected(self, driver: "SchedulerDriver", reason: str) -> None:
        """Called when the connection is lost. The driver reconnects automatically."""


class SchedulerDriver(Driver):
    """Subscribes a framework and calls the scheduler's callbacks.

    `master` is `host:port`, a comma-separated list that is tried in turn, or `file:///path` of a
    file that contains either form. The driver follows redirects to the leader, and reconnects
    with the same framework id. `identity` holds the credentials and certificates;
    `Identity.from_environment()` reads those of the `mezzo` command. With `lease`, the master
    ends the subscription when that lease ends.

    Methods that call the master are thread-safe. They return when the master has accepted the
    call, or raise `CallRefused` or `Disconnected`. Times are in seconds.
    """

    def __init__(
        self,
        scheduler: Scheduler,
        framework: v1.FrameworkInfo,
        master: str,
        *,
        acknowledge: bool = True,
        suppressed_roles: Iterable[str] = (),
        offer_constraints: Optional[v1.scheduler.OfferConstraints] = None,
        implicit_reconciliation: Optional[float] = None,
        identity: Identity = Identity(),
        lease: Optional[Lease] = None,
    ):
        super().__init__("mezzo-scheduler")
        self._scheduler = scheduler
        self._detector = Detector(master, MASTER_PORT)
        self._successor: Optional[Address] = None
        self._identity = identity
        self._lease = lease
        # Lets the master refuse this scheduler once another scheduler has taken the framework over.
        self._generation: Optional[int] = None
        self._acknowledge = acknowledge
        self._framework = v1.FrameworkInfo()
        self._framework.CopyFrom(framework)
        self._suppressed_roles = set(suppressed_roles)
        self._constraints = offer_constraints
        self._backoff = Backoff(_FIRST_PAUSE_S, _MAX_PAUSE_S)
        self._lock = threading.Lock()
        self._connection: Optional[Connection[Event]] = None
        self._reconciliation = Reconciliation(self._send_reconcile, implicit_reconciliation)

    @property
    def framework_id(self) -> Optional[str]:
        """The framework's id, or None if the master has not assigned an id yet."""
        return self._framework.id.value or None

    def stop(self, teardown: bool = True) -> None:
        """Stops the driver and, by default, removes the framework and kills its tasks.

        With `teardown=False`, another scheduler can take over within the failover timeout. If
        TEARDOWN fails, the driver still stops and the error is raised.
        """
        try:
            if teardown:
                self._send(Call(type=Call.TEARDOWN))
        finally:
            self._stopping.set()
            with self._lock:
                connection = self._connection
            if connection is not None:
                connection.close()

    # Calls.

    def launch(self, offer: v1.Offer, tasks: Sequence[v1.TaskInfo]) -> None:
        """Launches tasks on an offer, or declines the offer if `tasks` is empty.

        Resources that the tasks do not use may be offered again immediately.
        """
        if not tasks:
            self.decline([offer.id])
            return
        operation = v1.Offer.Operation(type=v1.Offer.Operation.LAUNCH)
        operation.launch.task_infos.extend(tasks)
        self.accept([offer.id], [operation], refuse_seconds=0.0)

    def launch_group(
        self, offer: v1.Offer, executor: v1.ExecutorInfo, tasks: Sequence[v1.TaskInfo]
    ) -> None:
        """Launches tasks together, in a new or a running :func:`pod` or executor."""
        operation = v1.Offer.Operation(type=v1.Offer.Operation.LAUNCH_GROUP)
        operation.launch_group.executor.CopyFrom(executor)
        operation.launch_group.task_group.tasks.extend(tasks)
        self.accept([offer.id], [operation], refuse_seconds=0.0)

    def accept(
        self,
        offer_ids: Iterable[v1.OfferID],
        operations: Iterable[v1.Offer.Operation],
        refuse_seconds: Optional[float] = None,
    ) -> None:
        """Applies operations to offers, which must all be from one agent.

        Unused resources are not offered again for `refuse_seconds` (the master's default is 5).
        If the master refuses the call, the driver declines the offers and raises `CallRefused`.
        """
        call = Call(type=Call.ACCEPT)
        call.accept.offer_ids.extend(offer_ids)
        call.accept.operations.extend(operations)
        _set_filter(call.accept, refuse_seconds)
        try:
            self._send(call)
        except CallRefused:
            # The offers of a refused call stay open. The first refusal is the error to report.
            with contextlib.suppress(MezzoError):
                self.decline(call.accept.offer_ids)
            raise

    def decline(
        self, offer_ids: Iterable[v1.OfferID], refuse_seconds: Optional[float] = None
    ) -> None:
        """Declines offers. They are not repeated for `refuse_seconds` (by default 5)."""
        call = Call(type=Call.DECLINE)
        call.decline.offer_ids.extend(offer_ids)
        _set_filter(call.decline, refuse_seconds)
        self._send(call)

    def accept_inverse_offers(
        self, offer_ids: Iterable[v1.OfferID], refuse_seconds: Optional[float] = None
    ) -> None:
        """Agrees to release resources for maintenance."""
        call = Call(type=Call.ACCEPT_INVERSE_OFFERS)
        call.accept_inverse_offers.inverse_offer_ids.extend(offer_ids)
        _set_filter(call.accept_inverse_offers, refuse_seconds)
        self._send(call)

    def decline_inverse_offers(
        self, offer_ids: Iterable[v1.OfferID], refuse_seconds: Optional[float] = None
    ) -> None:
        """Declines to release resources for maintenance."""
        call = Call(type=Call.DECLINE_INVERSE_OFFERS)
        call.decline_inverse_offers.inverse_offer_ids.extend(offer_ids)
        _set_filter(call.decline_inverse_offers, refuse_seconds)
        self._send(call)

    def revive(self, roles: Iterable[str] = ()) -> None:
        """Resumes offers and clears decline filters for `roles`, by default for all roles."""
        call = Call(type=Call.REVIVE)
        call.revive.roles.extend(roles)
        self._send(call)
        self._suppressed_roles.difference_update(call.revive.roles or list(self._suppressed_roles))

    def suppress(self, roles: Iterable[str] = ()) -> None:
        """Stops offers for `roles`, by default for all roles."""
        call = Call(type=Call.SUPPRESS)
        call.suppress.roles.extend(roles)
        self._send(call)
        self._suppressed_roles.update(call.suppress.roles or self._roles())

    def demand(self, role: str, demands: Iterable[v1.scheduler.Demand]) -> None:
        """States the tasks that wait for offers in `role`, and replaces its earlier demands.

        The master rescinds unused offers of other frameworks for these tasks. Repeat the call in
        `Scheduler.subscribed`, and withdraw a demand before launching its last task.
        """
        call = Call(type=Call.DEMAND)
        call.demand.role = role
        call.demand.demands.extend(demands)
        self._send(call)

    def kill(
        self,
        task_id: v1.TaskID,
        agent_id: Optional[v1.AgentID] = None,
        grace: Optional[float] = None,
    ) -> None:
        """Kills a task. The request can be lost, so repeat it until a terminal update arrives."""
        call = Call(type=Call.KILL)
        call.kill.task_id.CopyFrom(task_id)
        if agent_id is not None:
            call.kill.agent_id.CopyFrom(agent_id)
        if grace is not None:
            call.kill.kill_policy.grace_period.nanoseconds = int(grace * 1e9)
        self._send(call)

    def resize(
        self,
        task_id: v1.TaskID,
        resources: Dict[str, float],
        limits: Optional[Dict[str, float]] = None,
        operation_id: Optional[str] = None,
    ) -> None:
        """Sets `cpus` and `mem` of a running task. Omitted values stay as they are.

        With `operation_id`, `Scheduler.operation_update` reports the outcome.
        """
        call = Call(type=Call.RESIZE)
        call.resize.task_id.CopyFrom(task_id)
        call.resize.resources.extend(scalar(name, amount) for name, amount in resources.items())
        for name, limit in (limits or {}).items():
            call.resize.limits[name].value = limit
        if operation_id is not None:
            call.resize.operation_id.value = operation_id
        self._send(call)

    def commit(self, commit_id: str, role: str, tasks: Iterable[v1.TaskInfo]) -> None:
        """Launches all `tasks` or no task, without offers; see `Scheduler.commit_result`."""
        call = Call(type=Call.COMMIT, commit=Call.Commit(id=commit_id, role=role))
        launches: Dict[str, v1.Offer.Operation] = {}
        for task in tasks:
            if task.agent_id.value not in launches:
                agent = call.commit.agents.add(agent_id=task.agent_id)
                launches[task.agent_id.value] = agent.operations.add(type=v1.Offer.Operation.LAUNCH)
            launches[task.agent_id.value].launch.task_infos.append(task)
        self._send(call)

    def shutdown_executor(self, agent_id: v1.AgentID, executor_id: v1.ExecutorID) -> None:
        """Shuts down an executor and all its tasks."""
        call = Call(type=Call.SHUTDOWN)
        call.shutdown.agent_id.CopyFrom(agent_id)
        call.shutdown.executor_id.CopyFrom(executor_id)
        self._send(call)

    def acknowledge(self, status: v1.TaskStatus) -> None:
        """Acknowledges a task status update. Does nothing if the update has no uuid."""
        if not status.uuid:
            return
        call = Call(type=Call.ACKNOWLEDGE)
        call.acknowledge.agent_id.CopyFrom(status.agent_id)
        call.acknowledge.task_id.CopyFrom(status.task_id)
        call.acknowledge.uuid = status.uuid
        self._send(call)

    def acknowledge_operation(self, status: v1.OperationStatus) -> None:
        """Acknowledges an operation status update. Does nothing if the update has no uuid."""
        if not status.HasField("uuid") or not status.HasField("operation_id"):
            return
        call = Call(type=Call.ACKNOWLEDGE_OPERATION_STATUS)
        body = call.acknowledge_operation_status
        if status.HasField("agent_id"):
            body.agent_id.CopyFrom(status.agent_id)
        if status.HasField("resource_provider_id"):
            body.resource_provider_id.CopyFrom(status.resource_provider_id)
        body.uuid = status.uuid.value
        body.operation_id.CopyFrom(status.operation_id)
        self._send(call)

    def reconcile(self, tasks: Iterable[Tuple[str, Optional[str]]]) -> None:
        """Requests the state of `tasks`, given as (task id, agent id or None) pairs.

        Retries with a backoff of up to a minute, also across reconnections, until each task has
        an update. Then calls `Scheduler.reconciled`. Replaces any reconciliation in progress; an
        empty list only cancels that reconciliation.

        Call this after each subscription, with all tasks that are not known to have ended.
        """
        self._reconciliation.begin(tasks)

    def reconcile_all(self) -> None:
        """Asks once for all tasks that the master knows."""
        self._send_reconcile([])

    def reconcile_operations(
        self, operations: Iterable[Call.ReconcileOperations.Operation] = ()
    ) -> None:
        """Requests the state of `operations` once, by default of all operations."""
        call = Call(type=Call.RECONCILE_OPERATIONS)
        call.reconcile_operations.operations.extend(operations)
        self._send(call)

    def message(
        self, agent_id: v1.AgentID, executor_id: v1.ExecutorID, data: bytes
    ) -> None:
        """Sends data to an executor. Delivery is not guaranteed."""
        call = Call(type=Call.MESSAGE)
        call.message.agent_id.CopyFrom(agent_id)
        call.message.executor_id.CopyFrom(executor_id)
        call.message.data = data
        self._send(call)

    def request(self, requests: Iterable[v1.Request]) -> None:
        """Requests specific resources. The master accepts the call but ignores it."""
        call = Call(type=Call.REQUEST)
        call.request.requests.extend(requests)
        self._send(call)

    def update_framework(
        self,
        framework: v1.FrameworkInfo,
        suppressed_roles: Iterable[str] = (),
        offer_constraints: Optional[v1.scheduler.OfferConstraints] = None,
    ) -> None:
        """Replaces the framework's description, its suppressed roles and its constraints."""
        call = Call(type=Call.UPDATE_FRAMEWORK)
        body = call.update_framework
        body.framework_info.CopyFrom(framework)
        body.framework_info.id.CopyFrom(self._framework.id)
        body.suppressed_roles.extend(suppressed_roles)
        if offer_constraints is not None:
            body.offer_constraints.CopyFrom(offer_constraints)
        self._send(call)
        self._framework.CopyFrom(body.framework_info)
        self._suppressed_roles = set(body.suppressed_roles)
        self._constraints = offer_constraints

    # The subscription.

    def _loop(self) -> None:
        self._reconciliation.start()
        while not self._stopping.is_set():
            connection = self._retry(self._subscribe, self._backoff, None)
            if connection is None:
                return
            try:
                for event in connection.events():
                    self._handle(connection, event)
                    if self._stopping.is_set():
                        return
            except Disconnected as error:
                if self._stopping.is_set():
                    return
                _log.info("disconnected: %s", error)
                self._scheduler.disconnected(self, str(error))
            finally:
                with self._lock:
                    self._connection = None
                connection.close()
                self._successor = connection.successor

    def _subscribe(self) -> Connection[Event]:
        call = Call(type=Call.SUBSCRIBE)
        call.subscribe.framework_info.CopyFrom(self._framework)
        call.subscribe.suppressed_roles.extend(sorted(self._suppressed_roles))
        if self._constraints is not None:
            call.subscribe.offer_constraints.CopyFrom(self._constraints)
        if self._lease is not None:
            call.subscribe.fence.namespace = self._lease.name
            call.subscribe.fence.epoch = self._lease.epoch
        if self._generation is not None:
            call.subscribe.generation = self._generation
        if self._framework.HasField("id"):
            call.framework_id.CopyFrom(self._framework.id)
        masters = self._detector.candidates()
        candidates = [self._successor, *masters] if self._successor else masters
        connection = open_any(
            candidates, "master", _PATH, Event, call.SerializeToString(), self._identity
        )
        watch_leader(connection, masters, self._identity)
        with self._lock:
            self._connection = connection
        # `stop` may have run before the connection was stored, and so missed it.
        if self._stopping.is_set():
            connection.close()
        return connection

    def _handle(self, connection: Connection[Event], event: Event) -> None:
        scheduler = self._scheduler
        kind = event.type
        if kind == Event.SUBSCRIBED:
            subscribed = event.subscribed
            connection.expect_heartbeats(subscribed.heartbeat_interval_seconds or _HEARTBEAT_S)
            self._framework.id.CopyFrom(subscribed.framework_id)
            self._generation = subscribed.generation if subscribed.HasField("generation") else None
            self._backoff.reset()
            self._reconciliation.subscribed()
            master = subscribed.master_info if subscribed.HasField("master_info") else None
            scheduler.subscribed(self, subscribed.framework_id.value, master)
        elif kind == Event.OFFERS:
            scheduler.offers(self, list(event.offers.offers))
        elif kind == Event.INVERSE_OFFERS:
            scheduler.inverse_offers(self, list(event.inverse_offers.inverse_offers))
        elif kind == Event.RESCIND:
            scheduler.rescinded(self, event.rescind.offer_id)
        elif kind == Event.RESCIND_INVERSE_OFFER:
            scheduler.inverse_rescinded(self, event.rescind_inverse_offer.inverse_offer_id)
        elif kind == Event.UPDATE:
            status = event.update.status
            is_reconciled = self._reconciliation.answered(status.task_id.value)
            scheduler.update(self, status)
            if self._acknowledge:
                self._try_acknowledge(lambda: self.acknowledge(status))
            if is_reconciled:
                scheduler.reconciled(self)
        elif kind == Event.UPDATE_OPERATION_STATUS:
            operation = event.update_operation_status.status
            scheduler.operation_update(self, operation)
            if self._acknowledge:
                self._try_acknowledge(lambda: self.acknowledge_operation(operation))
        elif kind == Event.AVAILABILITY:
            scheduler.availability(self, event.availability)
        elif kind == Event.COMMIT_RESULT:
            scheduler.commit_result(self, event.commit_result)
        elif kind == Event.AGENT_CONDITIONS:
            scheduler.agent_conditions(self, event.agent_conditions)
        elif kind == Event.MESSAGE:
            message = event.message
            scheduler.message(self, message.agent_id, message.executor_id, message.data)
        elif kind == Event.FAILURE:
            failure = event.failure
            scheduler.failure(
                self,
                failure.agent_id if failure.HasField("agent_id") else None,
                failure.executor_id if failure.HasField("executor_id") else None,
                failure.status if failure.HasField("status") else None,
            )
        elif kind == Event.ERROR:
            raise Ended(f"the master ended the subscription: {event.error.message}")
        # Ignore heartbeats and unknown event types.

    def _try_acknowledge(self, acknowledge) -> None:
        """Acknowledges and ignores errors: an unacknowledged update is resent."""
        if self._stopping.is_set():
            return
        try:
            acknowledge()
        except MezzoError as error:
            _log.debug("not acknowledged: %s", error)

    def _send(self, call: Call) -> None:
        name = Call.Type.Name(call.type)
        with self._lock:
            connection = self._connection
        if connection is None or not self._framework.HasField("id"):
            raise Disconnected(f"cannot send {name}: not connected to the master")
        call.framework_id.CopyFrom(self._framework.id)
        connection.call(name, call.SerializeToString())

    def _send_reconcile(self, tasks: List[Tuple[str, Optional[str]]]) -> None:
        call = Call(type=Call.RECONCILE)
        call.reconcile.SetInParent()
        for task, agent in tasks:
            item = call.reconcile.tasks.add()
            item.task_id.value = task
            if agent is not None:
                item.agent_id.value = agent
        self._send(call)

    def _roles(self) -> List[str]:
        multi_role = v1.FrameworkInfo.Capability.MULTI_ROLE
        if any(capability.type == multi_role for capability in self._framework.capabilities):
            return list(self._framework.roles)
        return [self._framework.role]

    def _clean_up(self) -> None:
        self._reconciliation.stop()


def _set_filter(body, refuse_seconds: Optional[float]) -> None:
    if refuse_seconds is not None:
        body.filters.refuse_seconds = refuse_seconds

