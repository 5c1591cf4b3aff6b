"""Executors: programs that an agent starts to run a framework's tasks."""

import logging
import threading
import time
import uuid
from typing import Dict, List, Optional, Sequence

from mezzo import v1
from mezzo.addresses import AGENT_PORT, Detector
from mezzo.backoff import Backoff
from mezzo.connection import Connection, open_any
from mezzo.driver import Driver
from mezzo.environment import Environment
from mezzo.errors import CallRefused, Disconnected, Ended, MezzoError
from mezzo.identity import ExecutorToken

_log = logging.getLogger("mezzo")

_PATH = "/api/v1/executor"
_FIRST_PAUSE_S = 0.05

#: Time to retry the first subscription. The agent may be busy with other executors.
_START_TIMEOUT_S = 15.0

#: Maximum number of unacknowledged updates. A normal backlog is far smaller, because an agent
#: acknowledges an update as soon as it is on disk.
_MAX_UPDATES = 65_536

Call = v1.executor.Call
Event = v1.executor.Event


class Executor:
    """The callbacks of an executor. Override those that you need.

    Callbacks run one at a time in the driver's thread, so run tasks in separate threads or
    processes. An exception from a callback ends the driver.
    """

    def subscribed(
        self,
        driver: "ExecutorDriver",
        executor: v1.ExecutorInfo,
        framework: v1.FrameworkInfo,
        agent: v1.AgentInfo,
    ) -> None:
        """Called after the first subscription and after each reconnection."""

    def launch(self, driver: "ExecutorDriver", task: v1.TaskInfo) -> None:
        """Called to run a task."""

    def launch_group(self, driver: "ExecutorDriver", tasks: Sequence[v1.TaskInfo]) -> None:
        """Called to run a task group. If one task fails, all must be killed."""

    def kill(
        self, driver: "ExecutorDriver", task_id: v1.TaskID, policy: Optional[v1.KillPolicy]
    ) -> None:
        """Called to kill a task. The executor must send a terminal update for the task."""

    def acknowledged(self, driver: "ExecutorDriver", task_id: v1.TaskID, uuid: bytes) -> None:
        """Called when the agent has stored an update for delivery to the framework."""

    def message(self, driver: "ExecutorDriver", data: bytes) -> None:
        """Called with data from the framework's scheduler."""

    def shutdown(self, driver: "ExecutorDriver") -> None:
        """Called to kill all tasks and exit within `Environment.shutdown_grace`.

        This happens at the agent's request, or if the agent is unreachable for too long.
        """

    def disconnected(self, driver: "ExecutorDriver", reason: str) -> None:
        """Called when the connection is lost. The driver retries until the recovery timeout."""


class ExecutorDriver(Driver):
    """Subscribes to the agent that started this process, and calls the executor's callbacks.

    Updates are resent after each reconnection until the agent acknowledges them. With
    checkpointing the driver waits for a restarting agent; otherwise it shuts down when the
    connection is lost. All methods are thread-safe.
    """

    def __init__(self, executor: Executor, environment: Optional[Environment] = None):
        super().__init__("mezzo-executor")
        self.environment = environment or Environment.read()
        self._executor = executor
        self._detector = Detector(self.environment.agent, AGENT_PORT)
        max_pause = max(self.environment.subscription_backoff_max, _FIRST_PAUSE_S)
        self._backoff = Backoff(_FIRST_PAUSE_S, max_pause)
        self._lock = threading.Lock()
        self._connection: Optional[Connection[Event]] = None
        #: Launched tasks that have no acknowledged update yet.
        self._tasks: Dict[str, v1.TaskInfo] = {}
        #: Unacknowledged updates by uuid, oldest first.
        self._updates: Dict[bytes, v1.TaskStatus] = {}
        #: Unsent updates that were added after the latest SUBSCRIBE was built.
        self._unsent: List[v1.TaskStatus] = []
        self._subscribed = False
        self._shutdown_requested = False

    def update(self, status: v1.TaskStatus) -> bytes:
        """Reports the state of a task and returns the update's uuid.

        Fills in the uuid, timestamp, source and executor id. While disconnected, buffers the
        update for the next connection. Raises `CallRefused` if the agent refuses the update.
        """
        update = v1.TaskStatus()
        update.CopyFrom(status)
        update.uuid = uuid.uuid4().bytes
        update.timestamp = time.time()
        update.source = v1.TaskStatus.SOURCE_EXECUTOR
        update.executor_id.value = self.environment.executor_id
        with self._lock:
            if len(self._updates) >= _MAX_UPDATES:
                raise Disconnected(f"the agent has not acknowledged {_MAX_UPDATES} updates")
            self._updates[update.uuid] = update
            connection = self._connection if self._subscribed else None
            if connection is None:
                self._unsent.append(update)
        if connection is not None:
            self._send_update(connection, update)
        return update.uuid

    def unacknowledged(self) -> int:
        """Returns the number of updates that the agent has not acknowledged yet."""
        with self._lock:
            return len(self._updates)

    def message(self, data: bytes) -> None:
        """Sends data to the framework's scheduler. Delivery is not guaranteed."""
        call = self._new_call(Call.MESSAGE)
        call.message.data = data
        with self._lock:
            connection = self._connection if self._subscribed else None
        if connection is None:
            raise Disconnected("cannot send MESSAGE: not connected to the agent")
        connection.call("MESSAGE", call.SerializeToString())

    def stop(self) -> None:
        """Ends the subscription; the process should end, too."""
        self._stopping.set()
        with self._lock:
            connection = self._connection
        if connection is not None:
            connection.close()

    def _loop(self) -> None:
        deadline = time.monotonic() + _START_TIMEOUT_S
        try:
            while not self._stopping.is_set():
                connection = self._retry(self._subscribe, self._backoff, deadline)
                if connection is None:
                    return
                reason = self._serve(connection)
                if self._stopping.is_set():
                    return
                if self._shutdown_requested:
                    raise Ended("the agent requested a shutdown and disconnected")
                if not self.environment.checkpoint:
                    raise Ended(f"{reason}, and the framework has checkpointing disabled")
                self._executor.disconnected(self, reason)
                deadline = time.monotonic() + self.environment.recovery_timeout
        except MezzoError:
            if not self._shutdown_requested and not self._stopping.is_set():
                self._executor.shutdown(self)
            raise

    def _serve(self, connection: Connection[Event]) -> str:
        """Handles events until the connection is lost, and returns the reason."""
        try:
            for event in connection.events():
                self._handle(connection, event)
                if self._stopping.is_set():
                    break
            return ""
        except Disconnected as error:
            _log.info("disconnected: %s", error)
            return str(error)
        finally:
            with self._lock:
                self._connection = None
                self._subscribed = False
            connection.close()

    def _subscribe(self) -> Connection[Event]:
        call = self._new_call(Call.SUBSCRIBE)
        call.subscribe.SetInParent()
        with self._lock:
            call.subscribe.unacknowledged_tasks.extend(self._tasks.values())
            for status in self._updates.values():
                call.subscribe.unacknowledged_updates.add().status.CopyFrom(status)
            self._unsent.clear()
        identity = ExecutorToken(self.environment.token)
        connection = open_any(
            self._detector.candidates(), "agent", _PATH, Event, call.SerializeToString(), identity
        )
        # Use no read timeout: agents send heartbeats only every 30 minutes, or not at all.
        connection.disable_timeout()
        with self._lock:
            self._connection = connection
        # `stop` may have run before the connection was stored, and so missed it.
        if self._stopping.is_set():
            connection.close()
        return connection

    def _handle(self, connection: Connection[Event], event: Event) -> None:
        executor = self._executor
        kind = event.type
        if kind == Event.SUBSCRIBED:
            self._backoff.reset()
            while True:
                with self._lock:
                    if not self._unsent:
                        self._subscribed = True
                        break
                    status = self._unsent.pop(0)
                self._try_send_update(connection, status)
            subscribed = event.subscribed
            executor.subscribed(
                self, subscribed.executor_info, subscribed.framework_info, subscribed.agent_info
            )
        elif kind == Event.LAUNCH:
            task = event.launch.task
            with self._lock:
                self._tasks[task.task_id.value] = task
            executor.launch(self, task)
        elif kind == Event.LAUNCH_GROUP:
            tasks = list(event.launch_group.task_group.tasks)
            with self._lock:
                self._tasks.update((task.task_id.value, task) for task in tasks)
            executor.launch_group(self, tasks)
        elif kind == Event.KILL:
            kill = event.kill
            policy = kill.kill_policy if kill.HasField("kill_policy") else None
            executor.kill(self, kill.task_id, policy)
        elif kind == Event.ACKNOWLEDGED:
            acknowledged = event.acknowledged
            with self._lock:
                self._tasks.pop(acknowledged.task_id.value, None)
                self._updates.pop(acknowledged.uuid, None)
            executor.acknowledged(self, acknowledged.task_id, acknowledged.uuid)
        elif kind == Event.MESSAGE:
            executor.message(self, event.message.data)
        elif kind == Event.SHUTDOWN:
            self._shutdown_requested = True
            executor.shutdown(self)
        elif kind == Event.ERROR:
            raise Ended(f"the agent ended the subscription: {event.error.message}")
        # Ignore heartbeats and unknown event types.

    def _send_update(self, connection: Connection[Event], status: v1.TaskStatus) -> None:
        call = self._new_call(Call.UPDATE)
        call.update.status.CopyFrom(status)
        try:
            connection.call("UPDATE", call.SerializeToString())
        except CallRefused:
            with self._lock:
                self._updates.pop(status.uuid, None)
            raise
        except Disconnected as error:
            _log.debug("could not send an update; it will be resent after reconnecting: %s", error)

    def _try_send_update(self, connection: Connection[Event], status: v1.TaskStatus) -> None:
        try:
            self._send_update(connection, status)
        except CallRefused as error:
            _log.warning("%s", error)

    def _new_call(self, kind: Call.Type) -> Call:
        call = Call(type=kind)
        call.executor_id.value = self.environment.executor_id
        call.framework_id.value = self.environment.framework_id
        return call
