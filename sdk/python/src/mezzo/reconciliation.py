"""Task reconciliation, as described in Mesos' docs/reconciliation.md.

The master does not answer for a task whose state it cannot know yet. The remaining tasks are
therefore retried with backoff.
"""

import threading
import time
from typing import Callable, Dict, Iterable, List, Optional, Tuple

from mezzo.backoff import Backoff
from mezzo.errors import MezzoError

_FIRST_PAUSE_S = 2.0

#: Maximum delay between retries. The agents of a large cluster take minutes to reregister.
_MAX_PAUSE_S = 60.0

#: Maximum number of tasks per call, which keeps a call well below a megabyte.
_BATCH_SIZE = 10_000

Tasks = List[Tuple[str, Optional[str]]]


class Reconciliation:
    """A thread that sends RECONCILE calls through `ask`. An empty list means all tasks."""

    def __init__(self, ask: Callable[[Tasks], None], implicit_every: Optional[float]):
        self._send_reconcile = ask
        self._implicit_interval = implicit_every
        self._changed = threading.Condition()
        self._pending: Dict[str, Optional[str]] = {}
        self._backoff = Backoff(_FIRST_PAUSE_S, _MAX_PAUSE_S)
        self._retry_deadline: Optional[float] = None
        self._implicit_deadline = None if implicit_every is None else time.monotonic() + implicit_every
        self._stopped = False
        self._thread = threading.Thread(target=self._run, name="mezzo-reconciliation", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        with self._changed:
            self._stopped = True
            self._changed.notify()

    def begin(self, tasks: Iterable[Tuple[str, Optional[str]]]) -> bool:
        """Replaces any reconciliation in progress. Returns False if `tasks` is empty."""
        with self._changed:
            self._pending = dict(tasks)
            self._restart()
            return bool(self._pending)

    def subscribed(self) -> None:
        """Retries immediately after a reconnection, because earlier requests may be lost."""
        with self._changed:
            self._restart()

    def answered(self, task: str) -> bool:
        """Records an update for `task`. Returns True if that completes the reconciliation."""
        with self._changed:
            if task not in self._pending:
                return False
            del self._pending[task]
            return not self._pending

    def _restart(self) -> None:
        self._backoff.reset()
        self._retry_deadline = time.monotonic() if self._pending else None
        self._changed.notify()

    def _run(self) -> None:
        while True:
            with self._changed:
                if self._stopped:
                    return
                now = time.monotonic()
                calls = self._due_calls(now)
                if not calls:
                    deadlines = [
                        deadline
                        for deadline in (self._retry_deadline, self._implicit_deadline)
                        if deadline is not None
                    ]
                    self._changed.wait(min(deadlines) - now if deadlines else None)
                    continue
            try:
                for tasks in calls:
                    self._send_reconcile(tasks)
            except MezzoError:
                pass  # Repeated at the next retry, or after the next subscription.

    def _due_calls(self, now: float) -> List[Tasks]:
        calls: List[Tasks] = []
        if self._retry_deadline is not None and self._retry_deadline <= now:
            tasks = list(self._pending.items())
            calls += [tasks[start : start + _BATCH_SIZE] for start in range(0, len(tasks), _BATCH_SIZE)]
            self._retry_deadline = now + self._backoff.next_pause() if tasks else None
        if self._implicit_deadline is not None and self._implicit_deadline <= now:
            calls.append([])
            self._implicit_deadline = now + (self._implicit_interval or 0.0)
        return calls
