"""Server addresses: a single address, a list that is tried in order, or a file that contains either."""

import re
from pathlib import Path
from typing import List, Optional, Tuple
from urllib.parse import urlsplit

from mezzo.errors import AddressError

Address = Tuple[str, int]

MASTER_PORT = 5050
AGENT_PORT = 5051

_MAX_ADDRESSES = 64
_MAX_FILE_BYTES = 64 << 10
_ADDRESS = re.compile(r"(?P<host>\[[0-9A-Fa-f:.]+\]|[^\s/@?#:\[\]]+)(:(?P<port>\d{1,5}))?")


def parse(text: str, default_port: int = MASTER_PORT) -> Address:
    """Parses `host:port`, with an optional `http://` prefix."""
    stripped = text.strip()
    if stripped.startswith("zk://"):
        raise AddressError(
            f"address {text!r}: the Python SDK does not support ZooKeeper; list the masters,"
            " separated by commas"
        )
    if stripped.startswith("http://"):
        stripped = stripped[len("http://") :]
    match = _ADDRESS.fullmatch(stripped.rstrip("/"))
    if not match:
        raise AddressError(f"address {text!r} is not of the form host:port")
    port = int(match["port"] or default_port)
    if not 0 < port < 65536:
        raise AddressError(f"address {text!r}: the port is not a number from 1 to 65535")
    return match["host"].strip("[]"), port


def show(address: Address) -> str:
    """Formats an address in the syntax of `parse`."""
    host, port = address
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def of_location(location: str) -> Optional[Address]:
    """Returns the address in a `Location` header, which masters write as `//host:port/...`."""
    try:
        parts = urlsplit(location)
        return parse(parts.netloc) if parts.netloc else None
    except (AddressError, ValueError):
        return None


class Detector:
    """Finds servers from `host:port`, a comma-separated list, or a `file:///path` with either."""

    def __init__(self, text: str, default_port: int = MASTER_PORT):
        self._default_port = default_port
        self._file: Optional[Path] = None
        self._addresses: List[Address] = []
        if text.strip().startswith("file://"):
            self._file = Path(text.strip()[len("file://") :])
            if not self._file.is_absolute():
                raise AddressError(f"address {text!r}: the path after file:// must be absolute")
        else:
            self._addresses = self._parse(text)

    def candidates(self) -> List[Address]:
        """Returns the servers to try, in order. Rereads the file each time."""
        if self._file is None:
            return self._addresses
        try:
            with self._file.open("rb") as file:
                text = file.read(_MAX_FILE_BYTES).decode("utf-8", "replace")
        except OSError as error:
            raise AddressError(f"{self._file} cannot be read: {error.strerror}") from error
        return self._parse(text)

    def _parse(self, text: str) -> List[Address]:
        parts = text.split(",")
        if len(parts) > _MAX_ADDRESSES:
            raise AddressError(f"there are more than {_MAX_ADDRESSES} addresses")
        return [parse(part, self._default_port) for part in parts]
