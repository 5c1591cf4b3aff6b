"""Pods: tasks that share a network and volumes."""

from __future__ import annotations

from collections.abc import Iterable

from mezzo import v1
from mezzo.tasks import scalar


def pod(
    pod_id: str,
    *,
    disk: float = 32.0,
    resources: Iterable[v1.Resource] = (),
    container: v1.ContainerInfo | None = None,
) -> v1.ExecutorInfo:
    """Creates a pod for :meth:`SchedulerDriver.launch_group`.

    The pod itself takes 0.01 CPUs, 32 MB of memory, `disk` megabytes for its shared
    volumes, and `resources`, such as mapped ports and persistent volumes.
    `container` sets the network of all tasks; see :func:`on_network`.
    """
    own = [scalar("cpus", 0.01), scalar("mem", 32.0), scalar("disk", disk)]
    return v1.ExecutorInfo(
        type=v1.ExecutorInfo.DEFAULT,
        executor_id=v1.ExecutorID(value=pod_id),
        resources=[*own, *resources],
        container=container,
    )
