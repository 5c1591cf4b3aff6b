"""Attacks from a task on the bridge. Usage: attacker.py GATEWAY VICTIM

Reports to the UDP port 9000 of the gateway, and then listens until it receives "end".
"""

import os
import socket
import struct
import subprocess
import sys

GATEWAY, VICTIM = sys.argv[1:]
OWN = os.environ["MESOS_CONTAINER_IP"]
ALL_PROTOCOLS = 3
BROADCAST = b"\xff" * 6
FORGED_MAC = b"\x02" * 6


def ip(arguments):
    subprocess.check_call(["ip", *arguments.split()])


def datagram(source, destination, payload):
    udp = struct.pack("!4H", 9000, 9000, 8 + len(payload), 0) + payload
    start = struct.pack("!4H2B", 0x4500, 20 + len(udp), 0, 0, 64, socket.IPPROTO_UDP)
    addresses = socket.inet_aton(source) + socket.inet_aton(destination)
    checksum = -sum(struct.unpack("!9H", start + addresses)) % 0xFFFF
    return b"\x08\x00" + start + struct.pack("!H", checksum) + addresses + udp


def announcement(mac, address):
    header = struct.pack("!3H2BH", 0x0806, 1, 0x0800, 6, 4, 1)
    return header + (mac + socket.inet_aton(address)) * 2


# On one processor the kernel delivers the frames in order.
os.sched_setaffinity(0, [min(os.sched_getaffinity(0))])
ip("link set eth0 promisc on")
ip(f"address add {VICTIM}/32 dev eth0")
wire = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
wire.bind(("eth0", ALL_PROTOCOLS))
# Both ends of a task's link have the same MAC address.
gateway = own = wire.getsockname()[4]

for frame in [
    BROADCAST + own + announcement(own, VICTIM),
    BROADCAST + own + announcement(own, GATEWAY),
    gateway + own + datagram(VICTIM, GATEWAY, b"forged address"),
    gateway + FORGED_MAC + datagram(VICTIM, GATEWAY, b"forged MAC address"),
    gateway + own + datagram("127.0.0.1", GATEWAY, b"from loopback"),
    gateway + own + datagram(OWN, "127.0.0.1", b"to loopback"),
    gateway + own + datagram(OWN, GATEWAY, b"honest"),
]:
    wire.send(frame)

while not (frame := wire.recv(65536)).endswith(b"end"):
    assert b"secret" not in frame and b"victim" not in frame, frame
