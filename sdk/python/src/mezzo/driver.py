"""The base class of the scheduler and executor drivers: a thread that reads events."""

import logging
import threading
import time
from typing import Optional

from mezzo.errors import Disconnected, IdentityError, NotReady, Unreachable

_log = logging.getLogger("mezzo")


class Driver:
    """Runs `_loop` in a thread of its own."""

    def __init__(self, name: str):
        self._thread = threading.Thread(target=self._main, name=name, daemon=True)
        self._stopping = threading.Event()
        self._failure: Optional[BaseException] = None
        #: True after the first successful subscription, which shows that the settings are valid.
        self._has_subscribed = False

    def start(self) -> None:
        """Starts subscribing in the background and returns immediately."""
        self._thread.start()

    def join(self, timeout: Optional[float] = None) -> bool:
        """Waits for the driver to stop. Returns False after `timeout` seconds.

        Unless `stop` was called, raises the error that ended the driver: `Ended`,
        `SubscriptionRefused`, or an exception from a callback.
        """
        self._thread.join(timeout)
        if self._thread.is_alive():
            return False
        if self._failure is not None:
            raise self._failure
        return True

    def run(self) -> None:
        """Starts the driver and waits for it to stop."""
        self.start()
        # Join with a timeout, so that Ctrl-C can interrupt the wait.
        while not self.join(3600.0):
            pass

    def _main(self) -> None:
        try:
            self._loop()
        except Exception as error:  # `join` raises this error later.
            if not self._stopping.is_set():
                self._failure = error
                _log.debug("the driver failed: %s", error)
        finally:
            self._stopping.set()
            self._clean_up()

    def _loop(self) -> None:
        raise NotImplementedError

    def _clean_up(self) -> None:
        """Called after the loop has ended."""

    def _retry(self, attempt, backoff, deadline: Optional[float]):
        """Calls `attempt` and returns its result, or None if the driver is stopped.

        Retries temporary errors until `deadline`, a time on the monotonic clock.
        """
        last_logged = None
        while not self._stopping.is_set():
            try:
                result = attempt()
                self._has_subscribed = True
                return result
            except (Unreachable, NotReady, Disconnected, IdentityError) as error:
                # After the first subscription, retry this error too: a credential file may be
                # unreadable for a moment while it is replaced.
                if isinstance(error, IdentityError) and not self._has_subscribed:
                    raise
                pause = backoff.next_pause()
                if deadline is not None and time.monotonic() + pause > deadline:
                    raise
                # Log a repeated error at debug level only.
                _log.log(logging.DEBUG if str(error) == last_logged else logging.WARNING, "%s", error)
                last_logged = str(error)
            self._stopping.wait(pause)
        return None
