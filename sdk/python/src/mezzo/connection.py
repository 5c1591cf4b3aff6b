"""A subscription over HTTP, with one connection for events and another for calls."""

import contextlib
import http.client
import socket
import ssl
import threading
from typing import Dict, Generic, Iterable, Iterator, Optional, Tuple, Type, TypeVar, Union

from google.protobuf.message import DecodeError, Message

from mezzo import addresses, recordio
from mezzo.addresses import Address
from mezzo.errors import (
    CallRefused,
    Disconnected,
    IdentityError,
    MezzoError,
    NotReady,
    Protocol,
    SubscriptionRefused,
    Unreachable,
)
from mezzo.identity import ExecutorToken, Identity

E = TypeVar("E", bound=Message)

_MIME = "application/x-protobuf"
_CONNECT_TIMEOUT_S = 5.0

#: Timeout of a subscription. A master answers only after its log has committed the subscription.
_SUBSCRIBE_TIMEOUT_S = 30.0

#: A call that takes longer than this counts as lost.
_CALL_TIMEOUT_S = 75.0

#: Number of missed heartbeats after which a stream counts as dead.
_MISSED_HEARTBEATS = 5

#: Maximum number of consecutive redirects. More indicate a redirect loop.
_MAX_REDIRECTS = 4

#: First words of the messages for a closed subscription. Mesos has no code for this error.
_NOT_SUBSCRIBED = ("Framework is not subscribed", "Executor is not subscribed")

#: Maximum length of an error message. Longer messages are truncated.
_MAX_ERROR_BYTES = 64 << 10

_CHUNK_BYTES = 64 << 10


class Connection(Generic[E]):
    """The connections of one subscription. Calls may be made from any thread."""

    def __init__(
        self,
        server: str,
        path: str,
        address: Address,
        event: Type[E],
        identity: Union[Identity, ExecutorToken],
    ):
        self._server = server
        self._path = path
        self._event_type = event
        self._identity = identity
        self.address = address
        self._stream: Optional[http.client.HTTPResponse] = None
        self._socket: Optional[socket.socket] = None
        self._stream_id: Optional[str] = None
        #: The term in which the server leads; None for an agent and for Mesos.
        self.term: Optional[str] = None
        #: The new leader, if the server is known to be replaced.
        self.successor: Optional[Address] = None
        self.closed = threading.Event()
        self._call_connection: Optional[http.client.HTTPConnection] = None
        self._lock = threading.Lock()

    def subscribe(self, call: bytes) -> Optional[Address]:
        """Sends SUBSCRIBE. Returns None on success, or the target of a redirect."""
        connection = self._connect()
        connection.sock.settimeout(_SUBSCRIBE_TIMEOUT_S)
        self._socket = connection.sock
        try:
            connection.request("POST", self._path, call, self._headers())
            response = connection.getresponse()
        except (OSError, http.client.HTTPException) as error:
            connection.close()
            raise NotReady(
                f"the {self._server} at {addresses.show(self.address)} broke the connection: {error}"
            ) from error
        if response.status == 200:
            self._stream = response
            self._stream_id = response.getheader("Mesos-Stream-Id")
            self.term = response.getheader("Mezzo-Term")
            return None
        text = _error_message(response)
        location = response.getheader("Location")
        connection.close()
        if 300 <= response.status < 400 and location:
            redirect = addresses.of_location(location)
            if redirect:
                return redirect
        # A Mesos master answers 404 while it is still starting.
        if response.status in (404, 503):
            raise NotReady(
                f"the {self._server} at {addresses.show(self.address)} is not ready for the"
                f" subscription: {text}"
            )
        raise SubscriptionRefused(self._server, response.status, text)

    def expect_heartbeats(self, interval: float) -> None:
        """Makes the stream time out after five intervals of silence. `interval` is in seconds."""
        if self._socket is not None and interval > 0:
            self._socket.settimeout(interval * _MISSED_HEARTBEATS)

    def disable_timeout(self) -> None:
        """Disables the stream's read timeout."""
        if self._socket is not None:
            self._socket.settimeout(None)

    def events(self) -> Iterator[E]:
        """Yields events, and raises Disconnected when the stream ends. Not thread-safe."""
        try:
            yield from self._read()
        except Disconnected as error:
            if self.successor is None:
                raise
            leader = addresses.show(self.successor)
            raise Disconnected(f"the master at {leader} has become the leader") from error
        finally:
            if self._stream is not None:
                self._stream.close()
            if self._socket is not None:
                self._socket.close()

    def _read(self) -> Iterator[E]:
        decoder = recordio.Decoder()
        while True:
            try:
                data = self._stream.read1(_CHUNK_BYTES) if self._stream else b""
            except socket.timeout as error:
                raise Disconnected(f"the heartbeats of the {self._server} stopped") from error
            except (OSError, http.client.HTTPException, ValueError, AttributeError) as error:
                raise Disconnected(f"the stream broke: {error}") from error
            if not data:
                raise Disconnected(f"the {self._server} closed the stream")
            for record in decoder.push(data):
                try:
                    event = self._event_type.FromString(record)
                except DecodeError as error:
                    raise Protocol(f"an event of the {self._server} cannot be read: {error}") from error
                yield event

    def call(self, name: str, call: bytes) -> None:
        """Sends a call and waits until the server accepts it."""
        headers = self._headers()
        if self._stream_id:
            headers["Mesos-Stream-Id"] = self._stream_id
        with self._lock:
            if self.closed.is_set():
                raise Disconnected(f"cannot send {name}: not connected to the {self._server}")
            try:
                status, text = self._post(call, headers)
            except (OSError, http.client.HTTPException) as error:
                self._disconnect()
                raise Disconnected(
                    f"the connection to the {self._server} was lost before {name} was answered"
                ) from error
            if status == 403 and text.startswith(_NOT_SUBSCRIBED):
                # The server has closed the subscription, so discard the unread events.
                self._disconnect()
                raise Disconnected(f"the {self._server} has ended the subscription: {text}")
        if not 200 <= status < 300:
            raise CallRefused(self._server, name, status, text)

    def _post(self, call: bytes, headers: Dict[str, str]) -> Tuple[int, str]:
        if self._call_connection is None or _is_closed(self._call_connection.sock):
            if self._call_connection is not None:
                self._call_connection.close()
            self._call_connection = self._connect()
            self._call_connection.sock.settimeout(_CALL_TIMEOUT_S)
        self._call_connection.request("POST", self._path, call, headers)
        response = self._call_connection.getresponse()
        return response.status, _error_message(response)

    def close(self) -> None:
        """Closes the connections and wakes the thread that reads events. Thread-safe."""
        with self._lock:
            self._disconnect()

    def leave_for(self, successor: Address) -> None:
        """Ends the subscription, because `successor` has become the leader. Thread-safe."""
        self.successor = successor
        self.closed.set()
        # Do not take the lock, which a call to the old leader may hold.
        calls = self._call_connection
        _shut_down(calls.sock if calls else None)
        _shut_down(self._socket)

    def _disconnect(self) -> None:
        self.closed.set()
        if self._call_connection is not None:
            self._call_connection.close()
            self._call_connection = None
        _shut_down(self._socket)

    def _headers(self) -> Dict[str, str]:
        return {"Content-Type": _MIME, "Accept": _MIME, **self._identity.headers()}

    def _connect(self) -> http.client.HTTPConnection:
        return connect(self._server, self.address, self._identity)


def _shut_down(sock: Optional[socket.socket]) -> None:
    """Wakes the socket's reader, which closes it. Bypasses TLS, whose state the reader uses."""
    if sock is not None:
        with contextlib.suppress(OSError):  # The socket may already be closed.
            socket.socket.shutdown(sock, socket.SHUT_RDWR)


def connect(
    server: str, address: Address, identity: Union[Identity, ExecutorToken]
) -> http.client.HTTPConnection:
    """Opens an HTTP connection, with TLS if `identity` has certificates."""
    host, port = address
    connection = http.client.HTTPConnection(host, port, timeout=_CONNECT_TIMEOUT_S)
    try:
        connection.connect()
        connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.sock = identity.secure(connection.sock)
    except ssl.SSLCertVerificationError as error:
        connection.close()
        raise Unreachable(
            f"could not verify the certificate of the {server} at {addresses.show(address)}:"
            f" {error.verify_message}"
        ) from error
    except IdentityError:
        connection.close()
        raise
    except PermissionError as error:
        connection.close()
        raise Unreachable(
            f"sent no credential to the {server} at {addresses.show(address)}:"
            f" {error}"
        ) from error
    except OSError as error:
        connection.close()
        raise Unreachable(
            f"no {server} answers at {addresses.show(address)}: {error}"
        ) from error
    return connection


def request_any(
    masters: Iterable[Address], path: str, call: bytes, identity: Identity, timeout: float
) -> Tuple[Address, bytes]:
    """Sends a call to each master at most once, and returns the leader's address and response."""
    headers = {"Content-Type": _MIME, "Accept": _MIME, **identity.headers()}
    untried, tried = list(masters), set()
    last_error: MezzoError = NotReady("no master leads")
    while untried:
        address = untried.pop(0)
        if address in tried:
            continue
        tried.add(address)
        try:
            with contextlib.closing(connect("master", address, identity)) as connection:
                connection.sock.settimeout(timeout)
                connection.request("POST", path, call, headers)
                response = connection.getresponse()
                if response.status == 200:
                    return address, response.read()
                text = _error_message(response)
        except (Unreachable, OSError, http.client.HTTPException) as error:
            last_error = Unreachable(f"the call to {addresses.show(address)} failed: {error}")
            continue
        leader = addresses.of_location(response.getheader("Location", ""))
        if leader:
            untried.insert(0, leader)
        elif response.status == 503:
            last_error = NotReady(text)
        else:
            raise CallRefused("master", f"POST {path}", response.status, text)
    raise last_error


def open_any(
    candidates: Iterable[Address],
    server: str,
    path: str,
    event: Type[E],
    subscribe: bytes,
    identity: Union[Identity, ExecutorToken],
) -> Connection[E]:
    """Tries the servers in turn, following redirects, until a server accepts or refuses."""
    best_error: Optional[MezzoError] = None
    for address in candidates:
        try:
            return _subscribe_following_redirects(server, path, address, event, subscribe, identity)
        except (Unreachable, NotReady) as error:
            # Prefer NotReady, which is the more informative error.
            best_error = best_error if isinstance(best_error, NotReady) else error
    raise best_error or NotReady(f"no {server} address was given")


def _subscribe_following_redirects(
    server: str,
    path: str,
    address: Address,
    event: Type[E],
    subscribe: bytes,
    identity: Union[Identity, ExecutorToken],
) -> Connection[E]:
    for _ in range(_MAX_REDIRECTS + 1):
        connection = Connection(server, path, address, event, identity)
        redirect = connection.subscribe(subscribe)
        if redirect is None:
            return connection
        address = redirect
    raise NotReady(f"the {server} redirected more than {_MAX_REDIRECTS} times")


def _error_message(response: http.client.HTTPResponse) -> str:
    text = response.read(_MAX_ERROR_BYTES).decode("utf-8", "replace").strip()
    return text or response.reason


def _is_closed(sock: Optional[socket.socket]) -> bool:
    """Returns whether the server has closed an idle connection."""
    if sock is None:
        return True
    timeout = sock.gettimeout()
    try:
        sock.setblocking(False)
        # No data is expected, so a readable socket means EOF or a TLS close alert.
        socket.socket.recv(sock, 1, socket.MSG_PEEK)
        return True
    except BlockingIOError:
        return False
    except OSError:
        return True
    finally:
        try:
            sock.settimeout(timeout)
        except OSError:
            pass
