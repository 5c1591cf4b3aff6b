"""Small helpers for messages about tasks."""

from __future__ import annotations

from mezzo import v1

#: States that a task never leaves.
TERMINAL_STATES = frozenset(
    [
        v1.TASK_FINISHED,
        v1.TASK_FAILED,
        v1.TASK_KILLED,
        v1.TASK_ERROR,
        v1.TASK_LOST,
        v1.TASK_DROPPED,
        v1.TASK_GONE,
        v1.TASK_GONE_BY_OPERATOR,
    ]
)


def is_terminal(state: int) -> bool:
    """Returns whether a task in this state has ended."""
    return state in TERMINAL_STATES


def state_name(state: int) -> str:
    """Returns the name of a state, such as TASK_RUNNING."""
    return v1.TaskState.Name(state)


def was_evicted(status: v1.TaskStatus) -> bool:
    """Returns whether a revocable or preemptible task had to make room for another task."""
    return status.reason == v1.TaskStatus.REASON_CONTAINER_PREEMPTED


def demand(*, preempt: bool = False, **amounts: float) -> v1.scheduler.Demand:
    """Describes a waiting task for `SchedulerDriver.demand`; `ports` is a number of ports.

    With `preempt`, a master with --preempt-after evicts preemptible tasks for this task.
    """
    message = v1.scheduler.Demand(preempt=preempt)
    for name, amount in amounts.items():
        message.quantities[name].value = amount
    return message


def min_offer(**amounts: float) -> v1.OfferFilters:
    """Returns an entry for `FrameworkInfo.offer_filters` that asks for offers of this size.

    Unless the framework states demands, this size also counts as a demand that may preempt.
    """
    filters = v1.OfferFilters()
    minimum = filters.min_allocatable_resources.quantities.add()
    for name, amount in amounts.items():
        minimum.quantities[name].value = amount
    return filters


def scalar(name: str, amount: float) -> v1.Resource:
    """Creates a scalar resource: cpus, gpus, or mem and disk in megabytes."""
    return v1.Resource(
        name=name, type=v1.Value.SCALAR, scalar=v1.Value.Scalar(value=amount)
    )


def revocable(resource: v1.Resource) -> v1.Resource:
    """Returns a copy of `cpus` or `mem` that is borrowed from the resources that an agent lends."""
    copy = v1.Resource()
    copy.CopyFrom(resource)
    copy.revocable.SetInParent()
    return copy


def reserved(
    resource: v1.Resource, role: str, principal: str | None = None
) -> v1.Resource:
    """Returns a copy of a resource that is dynamically reserved for `role`."""
    copy = v1.Resource()
    copy.CopyFrom(resource)
    copy.reservations.add(
        type=v1.Resource.ReservationInfo.DYNAMIC, role=role, principal=principal
    )
    return copy


def persistent_volume(
    disk: v1.Resource, volume_id: str, container_path: str
) -> v1.Resource:
    """Returns reserved disk as a persistent volume, for CREATE and for a task.

    The task finds the volume at `container_path`, relative to its sandbox.
    """
    copy = v1.Resource()
    copy.CopyFrom(disk)
    copy.disk.persistence.id = volume_id
    if disk.reservations and disk.reservations[-1].HasField("principal"):
        copy.disk.persistence.principal = disk.reservations[-1].principal
    copy.disk.volume.container_path = container_path
    copy.disk.volume.mode = v1.Volume.RW
    return copy
