"""Avoids sending secrets to a program that has taken over the port of a local server.

While a master restarts, any local user can listen on its port. Without encryption a client cannot
tell such a program from the master. Like the Rust SDK, this module therefore first checks which
user runs the server.
"""

import errno
import ipaddress
import os
import pwd
import socket
import struct
import time
from typing import List, Optional, Set, Tuple

#: The kernel's socket tables, which list the owner of each socket.
_TABLES = ("/proc/net/tcp", "/proc/net/tcp6")

#: The state of a listening socket in these tables.
_LISTEN = "0A"

#: The flags `RTF_LOCAL` and `RTF_ANYCAST` of an IPv6 route.
_LOCAL_ROUTE = 0x80100000

#: Time for the server to accept the connection. Until then the socket has no owner.
_ACCEPT_TIMEOUT_S = 2.0

#: The environment variable that names the master's user. The Debian package uses `mezzo`.
_MASTER_USER = "MEZZO_MASTER_USER"


def check(connection: socket.socket) -> None:
    """Raises `PermissionError` if the server is local and runs as an untrusted user.

    The trusted users are root, this process's user, and the user in `MEZZO_MASTER_USER`.
    """
    # Only Linux reports the owners of sockets this way.
    if not os.path.exists(_TABLES[0]):
        return
    local, peer = _address(connection.getsockname()), _address(connection.getpeername())
    deadline = time.monotonic() + _ACCEPT_TIMEOUT_S
    pause = 0.001
    while True:
        is_local, user = _owner(local, peer)
        if not is_local:
            return
        if user is not None:
            break
        if time.monotonic() + pause > deadline:
            raise PermissionError(
                "the server has not accepted the connection, so its user cannot be checked"
            )
        time.sleep(pause)
        pause *= 2
    if user not in _trusted_users():
        name = _user_name(user)
        raise PermissionError(
            f"the program on that port runs as user {name}, who is not trusted to run servers;"
            f" stop that program, or set {_MASTER_USER}={name} if that user runs your server"
        )


Address = Tuple[ipaddress._BaseAddress, int]


def _address(name: tuple) -> Address:
    ip = ipaddress.ip_address(name[0].partition("%")[0])
    return getattr(ip, "ipv4_mapped", None) or ip, name[1]


def _owner(local: Address, peer: Address) -> Tuple[bool, Optional[int]]:
    """Returns whether the peer's socket is on this machine, and the uid of its owner."""
    is_local = local[0] == peer[0] or local[0].is_loopback
    address_pairs = {
        f"{peer_text} {local_text}"
        for peer_text, local_text in zip(_table_forms(peer), _table_forms(local))
    }
    for fields, listeners in _sockets(address_pairs, peer[1]):
        is_local = True
        # A socket that belongs to no process is listed with uid 0 and inode 0.
        if fields[9] != "0":
            # The kernel itself accepts the connections of some protocols, such as SMC, so that
            # they seem to belong to root. The listening socket shows the real user.
            if fields[7] == "0" and not listeners:
                # Do not wait for a listening socket: it could be another program's.
                raise ConnectionResetError("the server no longer listens")
            return True, int(fields[7]) or max(listeners)
    # A missing socket may still be local: with SYN cookies, a server can keep it out of the table.
    return is_local or _is_local(peer[0]), None


def _is_local(ip: ipaddress._BaseAddress) -> bool:
    """Returns whether `ip` is an address of this machine."""
    if ip.version == 6:
        with open("/proc/net/ipv6_route", "rb") as table:
            return any(_delivers_locally(route.split(), ip) for route in table)
    # To select a multicast interface, the kernel looks the address up in its table of local routes.
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, ip.packed)
        except OSError as error:
            if error.errno == errno.EADDRNOTAVAIL:
                return False
            raise
    return True


def _delivers_locally(route: List[bytes], ip: ipaddress._BaseAddress) -> bool:
    prefix, length, flags = (int(route[column], 16) for column in (0, 1, 8))
    # Ignore a local default route. Transparent proxies use one, but only for marked packets.
    return bool(flags & _LOCAL_ROUTE) and length > 0 and (prefix ^ int(ip)) >> (128 - length) == 0


def _sockets(wanted: Set[str], port: int) -> List[Tuple[List[str], List[int]]]:
    """Returns the rows of the wanted sockets, each with the users that listen at its address."""
    found = []
    for path in _TABLES:
        try:
            with open(path, encoding="ascii") as table:
                # The table lists the listening sockets first.
                listeners = []
                for line in table:
                    fields = line.split()
                    if fields[3] == _LISTEN and fields[1].endswith(f":{port:04X}"):
                        listeners.append((fields[1], int(fields[7])))
                    elif " ".join(fields[1:3]) in wanted:
                        exact = [user for address, user in listeners if address == fields[1]]
                        wildcard = [user for address, user in listeners if address.lstrip("0")[0] == ":"]
                        # Like the kernel, prefer a listener with the exact address.
                        found.append((fields, exact or wildcard))
        except FileNotFoundError:
            pass  # The table is missing if the kernel has no IPv6.
    return found


def _table_forms(address: Address) -> List[str]:
    """Formats an address like /proc/net/tcp: 32-bit words in host byte order.

    For an IPv4 address, also returns the IPv4-mapped IPv6 form.
    """
    ip, port = address
    forms = [ip.packed]
    if ip.version == 4:
        forms.append(bytes(10) + b"\xff\xff" + ip.packed)
    return [
        "".join(f"{word:08X}" for word in struct.unpack(f"={len(form) // 4}I", form)) + f":{port:04X}"
        for form in forms
    ]


def _trusted_users() -> Set[int]:
    user = os.environ.get(_MASTER_USER, "mezzo")
    try:
        return {0, os.geteuid(), int(user) if user.isdigit() else pwd.getpwnam(user).pw_uid}
    except KeyError:
        return {0, os.geteuid()}


def _user_name(user: int) -> str:
    try:
        return pwd.getpwuid(user).pw_name
    except KeyError:
        return str(user)
