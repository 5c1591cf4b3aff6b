"""Frameworks and executors for Mezzo, and for any master that speaks the v1 API of Mesos.

A framework is a :class:`Scheduler` whose methods are called by a :class:`SchedulerDriver`; an
executor is an :class:`Executor` with an :class:`ExecutorDriver`. Messages are in ``mezzo.v1``.
"""

from mezzo import v1
from mezzo.containers import container, image_volume, named_volume, path_volume, pod_volume
from mezzo.environment import Environment
from mezzo.errors import (
    AddressError,
    CallRefused,
    Conflict,
    Disconnected,
    Ended,
    EnvironmentVariableError,
    Fenced,
    IdentityError,
    MezzoError,
    NotReady,
    Protocol,
    SubscriptionRefused,
    Unreachable,
)
from mezzo.executor import Executor, ExecutorDriver
from mezzo.gangs import GangScheduler
from mezzo.identity import Identity
from mezzo.networks import on_network, port_mapping, ports
from mezzo.pods import pod
from mezzo.scheduler import Scheduler, SchedulerDriver
from mezzo.state import Lease, Namespace
from mezzo.tasks import (
    TERMINAL_STATES,
    demand,
    is_terminal,
    min_offer,
    persistent_volume,
    reserved,
    revocable,
    scalar,
    state_name,
    was_evicted,
)

__all__ = [
    "AddressError",
    "CallRefused",
    "Conflict",
    "Disconnected",
    "Ended",
    "Environment",
    "EnvironmentVariableError",
    "Executor",
    "ExecutorDriver",
    "Fenced",
    "GangScheduler",
    "Identity",
    "IdentityError",
    "Lease",
    "MezzoError",
    "Namespace",
    "NotReady",
    "Protocol",
    "Scheduler",
    "SchedulerDriver",
    "SubscriptionRefused",
    "TERMINAL_STATES",
    "Unreachable",
    "container",
    "image_volume",
    "demand",
    "is_terminal",
    "min_offer",
    "named_volume",
    "on_network",
    "path_volume",
    "persistent_volume",
    "pod",
    "pod_volume",
    "port_mapping",
    "ports",
    "reserved",
    "revocable",
    "scalar",
    "state_name",
    "v1",
    "was_evicted",
]
