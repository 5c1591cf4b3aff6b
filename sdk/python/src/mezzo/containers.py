"""Images and volumes for the `container` of a task."""

from __future__ import annotations

from collections.abc import Iterable

from mezzo import v1


def container(
    image: str | None = None,
    *,
    volumes: Iterable[v1.Volume] = (),
    options: Iterable[tuple[str, str]] = (),
    always_pull: bool = False,
    credentials: v1.Secret | None = None,
    io_limits: v1.LinuxInfo.IoLimits | None = None,
) -> v1.ContainerInfo:
    """Creates a container with an image, volumes or I/O limits.

    With an image, the task's command follows the rules of `docker run`: give it
    `shell=False` and no `value`, and its `arguments` follow the image's entrypoint.
    `options` are long options of `docker run`, such as `("shm-size", "1g")`.
    `credentials` is a Docker configuration file.
    `io_limits` limits block I/O, to at least 1 MiB or 10 operations per second.
    """
    linux = None if io_limits is None else v1.LinuxInfo(io_limits=io_limits)
    parameters = [v1.Parameter(key=key, value=value) for key, value in options]
    if image is None:
        if parameters or always_pull or credentials is not None:
            raise ValueError("options, always_pull and credentials need an image")
        return v1.ContainerInfo(
            type=v1.ContainerInfo.MESOS, volumes=volumes, linux_info=linux
        )
    docker = v1.ContainerInfo.DockerInfo(
        image=image,
        parameters=parameters,
        force_pull_image=always_pull,
        config=credentials,
    )
    return v1.ContainerInfo(
        type=v1.ContainerInfo.DOCKER, docker=docker, volumes=volumes, linux_info=linux
    )


def path_volume(source: str, target: str, *, read_only: bool = False) -> v1.Volume:
    """Mounts a path of the agent, or of the sandbox if `source` is relative."""
    return _volume(target, read_only, host_path=source)


def pod_volume(source: str, target: str, *, read_only: bool = False) -> v1.Volume:
    """Mounts a directory or persistent volume in the sandbox of the task's pod."""
    Source = v1.Volume.Source
    path = Source.SandboxPath(type=Source.SandboxPath.PARENT, path=source)
    in_pod = Source(type=Source.SANDBOX_PATH, sandbox_path=path)
    return _volume(target, read_only, source=in_pod)


def named_volume(name: str, target: str, *, read_only: bool = False) -> v1.Volume:
    """Mounts a directory that the agent keeps under `name` for the task's role."""
    source = v1.Volume.Source(
        type=v1.Volume.Source.DOCKER_VOLUME,
        docker_volume=v1.Volume.Source.DockerVolume(name=name),
    )
    return _volume(target, read_only, source=source)


def image_volume(image: str, target: str, *, read_only: bool = False) -> v1.Volume:
    """Mounts the files of an image. Changes are private to the task."""
    source = v1.Image(type=v1.Image.DOCKER, docker=v1.Image.Docker(name=image))
    return _volume(target, read_only, image=source)


def _volume(target: str, read_only: bool, **source) -> v1.Volume:
    mode = v1.Volume.RO if read_only else v1.Volume.RW
    return v1.Volume(container_path=target, mode=mode, **source)
