"""Exception types."""


class MezzoError(Exception):
    """The base class of this package's exceptions."""


class AddressError(MezzoError):
    """An address is invalid, or an address file cannot be read."""


class EnvironmentVariableError(MezzoError):
    """An executor's environment variable is missing or invalid."""


class IdentityError(MezzoError):
    """The credentials or certificates are invalid or cannot be read."""


class Unreachable(MezzoError):
    """The client could not connect to the server, or does not trust it."""


class NotReady(MezzoError):
    """The server is reachable but temporarily unavailable."""


class Protocol(MezzoError):
    """The server does not follow the v1 API."""


class SubscriptionRefused(MezzoError):
    """The server refused the subscription. `code` is the HTTP status."""

    def __init__(self, server: str, code: int, message: str):
        super().__init__(f"the {server} refused the subscription with status {code}: {message}")
        self.code = code
        self.message = message


class CallRefused(MezzoError):
    """The server refused a call. `code` is the HTTP status."""

    def __init__(self, server: str, call: str, code: int, message: str):
        super().__init__(f"the {server} refused {call} with status {code}: {message}")
        self.call = call
        self.code = code
        self.message = message


class Disconnected(MezzoError):
    """The client is disconnected, or the connection broke before the response arrived.

    The server may have acted on the call, so reconcile after the next subscription.
    """


class Ended(MezzoError):
    """The subscription has ended permanently."""


class Fenced(MezzoError):
    """The call needs a namespace's lease, and the caller does not hold it."""


class Conflict(MezzoError):
    """A write has changed nothing, because `key` has another `version` than expected."""

    def __init__(self, key: str, version: int):
        super().__init__(f"key {key!r} has changed, and now has version {version}; read it again")
        self.key = key
        self.version = version
