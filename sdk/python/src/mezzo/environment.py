"""The environment variables that an agent sets for its executors."""

import os
from dataclasses import dataclass, field
from typing import Mapping, Optional

from mezzo import durations
from mezzo.errors import EnvironmentVariableError


@dataclass
class Environment:
    """An executor's configuration, as provided by its agent. Times are in seconds."""

    agent: str
    framework_id: str
    executor_id: str
    #: True if the executor survives agent restarts.
    checkpoint: bool = False
    recovery_timeout: float = 900.0
    subscription_backoff_max: float = 2.0
    shutdown_grace: float = 5.0
    #: Omitted from `repr`, so that it does not end up in logs.
    token: Optional[str] = field(default=None, repr=False)

    @classmethod
    def read(cls, variables: Optional[Mapping[str, str]] = None) -> "Environment":
        """Reads the configuration from `variables`, by default `os.environ`."""
        variables = os.environ if variables is None else variables

        def optional(name: str) -> Optional[str]:
            return variables.get(name) or None

        def required(name: str) -> str:
            value = optional(name)
            if value is None:
                raise EnvironmentVariableError(
                    f"{name} is not set; an executor must be started by an agent"
                )
            return value

        def duration(name: str, default: float) -> float:
            value = optional(name)
            try:
                return default if value is None else durations.parse(value)
            except ValueError as error:
                raise EnvironmentVariableError(f"{name}: {error}") from error

        checkpoint = optional("MESOS_CHECKPOINT")
        if checkpoint not in (None, "0", "1", "false", "true"):
            raise EnvironmentVariableError(f"MESOS_CHECKPOINT is {checkpoint!r}: must be 0 or 1")
        pid = optional("MESOS_SLAVE_PID")
        agent = optional("MESOS_AGENT_ENDPOINT") or (pid.rpartition("@")[2] if pid else None)
        return cls(
            agent=agent or required("MESOS_AGENT_ENDPOINT"),
            framework_id=required("MESOS_FRAMEWORK_ID"),
            executor_id=required("MESOS_EXECUTOR_ID"),
            checkpoint=checkpoint in ("1", "true"),
            recovery_timeout=duration("MESOS_RECOVERY_TIMEOUT", cls.recovery_timeout),
            subscription_backoff_max=duration(
                "MESOS_SUBSCRIPTION_BACKOFF_MAX", cls.subscription_backoff_max
            ),
            shutdown_grace=duration("MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD", cls.shutdown_grace),
            token=optional("MESOS_EXECUTOR_AUTHENTICATION_TOKEN"),
        )
