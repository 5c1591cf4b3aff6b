"""The long poll with which a scheduler learns that its master was replaced.

A master that hangs or has lost power closes no connection. The other masters answer
`GET /next-leader` once they know the leader of a later term.
"""

import contextlib
import http.client
import threading
from typing import Any, Iterable, Optional

from mezzo import addresses
from mezzo.addresses import MASTER_PORT, Address
from mezzo.connection import Connection, connect
from mezzo.errors import MezzoError
from mezzo.identity import Identity

#: Maximum number of polled masters. Of five masters, they include a member of every majority.
_POLLED_MAX = 3

#: Timeout of a poll. A master answers after at most 30 s.
_POLL_TIMEOUT_S = 35.0

#: Pause before each poll. It is no longer than an election.
_PAUSE_S = 1.0


def watch_leader(
    subscription: Connection[Any], masters: Iterable[Address], identity: Identity
) -> None:
    """Ends `subscription` once another master names a new leader. Does nothing for Mesos."""
    if subscription.term is None:
        return
    followers = [master for master in masters if master != subscription.address]
    for follower in followers[:_POLLED_MAX]:
        arguments = (subscription, follower, identity)
        threading.Thread(target=_watch, args=arguments, name="mezzo-leader", daemon=True).start()


def _watch(subscription: Connection[Any], follower: Address, identity: Identity) -> None:
    while not subscription.closed.wait(_PAUSE_S):
        successor = _poll(follower, f"/next-leader?after={subscription.term}", identity)
        if successor is not None:
            subscription.leave_for(successor)
            return


def _poll(follower: Address, path: str, identity: Identity) -> Optional[Address]:
    try:
        with contextlib.closing(connect("master", follower, identity)) as connection:
            connection.sock.settimeout(_POLL_TIMEOUT_S)
            connection.request("GET", path, headers=identity.headers())
            with connection.getresponse() as response:
                leader = response.getheader("Mezzo-Leader") if response.status == 200 else None
        return addresses.parse(leader, MASTER_PORT) if leader else None
    except (MezzoError, OSError, http.client.HTTPException):
        return None
