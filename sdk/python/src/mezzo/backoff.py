"""Exponential backoff with a cap. Jitter keeps clients from all reconnecting at once."""

import random


class Backoff:
    """Delays between attempts, in seconds."""

    def __init__(self, first: float, longest: float):
        self._initial_delay = first
        self._max_delay = max(first, longest)
        self._next_delay = first

    def next_pause(self) -> float:
        """Returns the next delay, shortened by a random jitter of up to half."""
        pause = self._next_delay
        self._next_delay = min(pause * 2, self._max_delay)
        return pause * random.uniform(0.5, 1.0)

    def reset(self) -> None:
        """Resets the delay to its initial value."""
        self._next_delay = self._initial_delay
