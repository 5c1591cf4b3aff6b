"""Resolves a name once. For each kind of socket, keeps the latest answer of the server in a file."""

import os
import socket
import sys
import time

server = (socket.gethostbyname(sys.argv[1]), 8125)
sockets = {kind: socket.socket(type=socket.SOCK_DGRAM) for kind in ("connected", "unconnected")}
sockets["connected"].connect(server)

while True:
    for kind, client in sockets.items():
        client.settimeout(0.5)
        try:
            if kind == "connected":
                client.send(b"")
            else:
                client.sendto(b"", server)
            answer, source = client.recvfrom(100)
        except OSError:
            continue

        assert source == server, source
        with open(f"{sys.argv[1]}.draft", "wb") as draft:
            draft.write(answer)
        os.rename(f"{sys.argv[1]}.draft", f"{sys.argv[1]}.{kind}")
    time.sleep(0.1)
