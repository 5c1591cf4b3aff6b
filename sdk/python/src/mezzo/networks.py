"""Networks, port mappings and bandwidth limits for the `container` of a task."""

from __future__ import annotations

from collections.abc import Iterable

from mezzo import v1

_Docker = v1.ContainerInfo.DockerInfo
_DOCKER_MODES = {"host": _Docker.HOST, "none": _Docker.NONE, "bridge": _Docker.BRIDGE}


def port_mapping(
    host_port: int,
    container_port: int,
    protocol: str = "tcp",
    *,
    host_ip: str | None = None,
) -> v1.NetworkInfo.PortMapping:
    """Maps a host port, which must be among the task's :func:`ports`, to the task.

    With `host_ip`, the port is open on only that address of the machine.
    """
    if host_ip is not None:
        protocol = f"{protocol}@{host_ip}"
    return v1.NetworkInfo.PortMapping(
        host_port=host_port, container_port=container_port, protocol=protocol
    )


def ports(*numbers: int) -> v1.Resource:
    """Creates the resource for these host ports."""
    ranges = [v1.Value.Range(begin=port, end=port) for port in sorted(set(numbers))]
    return v1.Resource(
        name="ports", type=v1.Value.RANGES, ranges=v1.Value.Ranges(range=ranges)
    )


def on_network(
    container: v1.ContainerInfo,
    name: str = "bridge",
    *,
    publish: Iterable[v1.NetworkInfo.PortMapping] = (),
    ingress_limit: int | None = None,
    egress_limit: int | None = None,
) -> v1.ContainerInfo:
    """Returns a copy of a container that joins a network.

    `name` is "bridge", "cluster", "host", "none", or the name of a CNI network. The
    limits of the traffic to and from the task are in bits per second.
    """
    copy = v1.ContainerInfo()
    copy.CopyFrom(container)
    if ingress_limit is not None:
        copy.bandwidth.ingress_bits_per_second = ingress_limit
    if egress_limit is not None:
        copy.bandwidth.egress_bits_per_second = egress_limit
    if copy.type != v1.ContainerInfo.DOCKER:
        copy.network_infos.add(name=name, port_mappings=publish)
        return copy
    copy.docker.network = _DOCKER_MODES.get(name, _Docker.USER)
    if copy.docker.network == _Docker.USER:
        copy.network_infos.add(name=name)
    for mapping in publish:
        copy.docker.port_mappings.add(
            host_port=mapping.host_port,
            container_port=mapping.container_port,
            protocol=mapping.protocol,
        )
    return copy
