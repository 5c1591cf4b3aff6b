"""The state that Mezzo's masters keep for a scheduler: keys, a lease and DNS names."""

import logging
import threading
import time
import uuid
from typing import Callable, Iterable, Iterator, Mapping, Optional

from mezzo.addresses import Address, Detector
from mezzo.backoff import Backoff
from mezzo.connection import request_any
from mezzo.errors import Conflict, Fenced, MezzoError, NotReady, Unreachable
from mezzo.identity import Identity
from mezzo.v1 import state

_log = logging.getLogger("mezzo")

_PATH = "/api/v1/state"
_FIRST_PAUSE_S = 0.005
_MAX_PAUSE_S = 0.5

#: Time after which a call is sent to the other masters. A hung master never closes a connection.
_CALL_TIMEOUT_S = 15.0

#: Number of renewals per lifetime of a lease. Each also times out after this fraction.
_RENEWALS_PER_TTL = 4


class Namespace:
    """A principal's namespace in the masters' key-value store. Thread-safe.

    `master` and `identity` are as for `SchedulerDriver`. Methods raise `CallRefused` if the masters
    refuse a call, and `NotReady` or `Unreachable` if no master leads. Without a `Lease`, a write
    that meets a failover may be applied twice or conflict with itself.
    """

    def __init__(self, master: str, name: str, *, identity: Identity = Identity()):
        self.name = name
        #: The epoch of the lease, or 0.
        self.epoch = 0
        self._master = master
        self._detector = Detector(master)
        self._identity = identity
        self._leader: Optional[Address] = None
        self._write_lock = threading.Lock()
        self._sequence = 0

    def get(self, key: str) -> Optional[state.Entry]:
        """Returns a key's `value` and `version`, or None."""
        return next(iter(self._call(state.Call(get=state.Get(key=key))).entries), None)

    def list(self, prefix: str = "") -> Iterator[state.Entry]:
        """Yields the keys that start with `prefix`, in order."""
        call = state.Call(list=state.List(prefix=prefix))
        while True:
            page = self._call(call)
            yield from page.entries
            if not page.more:
                return
            call.list.after = page.entries[-1].key

    def write(
        self, values: Mapping[str, Optional[bytes]], versions: Optional[Mapping[str, int]] = None
    ) -> int:
        """Sets all keys or none, and returns their new version. The value None deletes a key.

        Raises `Conflict` unless the keys in `versions` have those versions; a missing key has
        version 0. Raises `Fenced` if another caller holds the lease.
        """
        versions = versions or {}
        if not versions.keys() <= values.keys():
            raise ValueError("each key in `versions` must also be in `values`")
        changes = [
            state.Change(key=key, value=value, expected_version=versions.get(key))
            for key, value in values.items()
        ]
        with self._write_lock:
            self._sequence += 1
            write = state.Write(changes=changes, sequence=self._sequence)
            return self._call(state.Call(write=write)).version

    def publish(
        self, framework_id: str, names: Iterable[state.Name] = (), removed: Iterable[str] = ()
    ) -> None:
        """Adds, replaces and removes up to 1024 DNS names below the name of a framework."""
        publish = state.Publish(framework_id=framework_id, names=names, removed_names=removed)
        self._call(state.Call(publish=publish))

    def published(self, framework_id: str) -> Iterator[state.Name]:
        """Yields a framework's published names."""
        call = state.Call(list_names=state.ListNames(framework_id=framework_id))
        while True:
            page = self._call(call)
            yield from page.names
            if not page.more:
                return
            call.list_names.after = page.names[-1].name

    def holder(self) -> Optional[state.Lease]:
        """Returns the lease's `epoch` and `address`, or None if it is free or has expired."""
        response = self._call(state.Call(get_lease=state.GetLease()))
        return response.lease if response.HasField("lease") else None

    def acquire(
        self, address: str = "", ttl: float = 10.0, standby: Optional[Callable[[str], None]] = None
    ) -> "Lease":
        """Waits for the lease. Meanwhile calls `standby` with the address of each other holder.

        The other candidates see `address`, and take over if this holder is silent for `ttl` seconds.
        """
        candidate = state.Acquire(holder=str(uuid.uuid4()), address=address, ttl_ms=int(ttl * 1000))
        wait = state.GetLease(wait_ms=candidate.ttl_ms)
        while True:
            lease = self._call_until_answered(state.Call(acquire=candidate), _CALL_TIMEOUT_S).lease
            if lease.holder == candidate.holder:
                return Lease(self, lease.epoch, ttl)
            if standby is not None and lease.epoch != wait.known_epoch:
                standby(lease.address)
            wait.known_epoch = lease.epoch
            self._call_until_answered(state.Call(get_lease=wait), ttl + _CALL_TIMEOUT_S)

    def _call(self, call: state.Call) -> state.Response:
        send = self._call_until_answered if self.epoch else self._call_once
        return send(call, _CALL_TIMEOUT_S)

    def _call_until_answered(self, call: state.Call, timeout: float) -> state.Response:
        backoff = Backoff(_FIRST_PAUSE_S, _MAX_PAUSE_S)
        while True:
            try:
                return self._call_once(call, timeout)
            except (NotReady, Unreachable) as error:
                _log.info("retrying: %s", error)
                time.sleep(backoff.next_pause())

    def _call_once(self, call: state.Call, timeout: float) -> state.Response:
        call.namespace, call.epoch = self.name, self.epoch
        masters = [*filter(None, [self._leader]), *self._detector.candidates()]
        self._leader, body = request_any(
            masters, _PATH, call.SerializeToString(), self._identity, timeout
        )
        response = state.Response.FromString(body)
        if response.fenced:
            raise Fenced(f"this scheduler does not hold the lease of namespace {self.name!r}")
        if response.HasField("conflict"):
            raise Conflict(response.conflict.key, response.conflict.version)
        return response


class Lease(Namespace):
    """A namespace whose lease is held. A thread renews it; a `with` block releases it at its end.

    Methods wait while no master leads, apply each write exactly once, and raise `Fenced` once the
    lease has ended.
    """

    def __init__(self, namespace: Namespace, epoch: int, ttl: float):
        super().__init__(namespace._master, namespace.name, identity=namespace._identity)
        self.epoch = epoch
        self._leader = namespace._leader
        #: Set when the lease is released, or when the masters refuse a renewal.
        self.lost = threading.Event()
        interval = ttl / _RENEWALS_PER_TTL
        threading.Thread(target=self._renew, args=[interval], name="mezzo-lease", daemon=True).start()

    def release(self) -> None:
        """Frees the lease for a standby. If no master leads, the lease expires instead."""
        self.lost.set()
        try:
            self._call_once(state.Call(release=state.Release()), _CALL_TIMEOUT_S)
        except (Fenced, NotReady, Unreachable) as error:
            _log.info("did not release the lease: %s", error)

    def __enter__(self) -> "Lease":
        return self

    def __exit__(self, *exception: object) -> None:
        self.release()

    def _renew(self, interval: float) -> None:
        try:
            while not self.lost.wait(interval):
                self._call_until_answered(state.Call(renew=state.Renew()), interval)
        except MezzoError as error:
            _log.info("lost the lease: %s", error)
        finally:
            self.lost.set()
