"""Operates mezzo.exe on Wine's console, which is drawn on a pseudo-terminal. The task `box` must be running."""

import fcntl
import os
import re
import select
import struct
import subprocess
import sys
import termios
import time
import tty

MEZZO, TIMEOUT = sys.argv[1], int(sys.argv[2])
ESCAPE_SEQUENCE = re.compile(rb"\x1b\[[0-9;?]*[A-Za-z]")
SCRIPT = r"""
stty raw -echo; printf '\377 \303\251:'; stty size | tr ' ' x
head -c 3 | od -An -tx1 | tr -d ' '; exit 9
"""


def wait_for_raw_mode(terminal):
    """Wine configures the pseudo-terminal only when the program first reads. Until then, Linux would consume Ctrl-D."""
    deadline = time.monotonic() + TIMEOUT
    while termios.tcgetattr(terminal)[tty.LFLAG] & termios.ICANON:
        assert time.monotonic() < deadline, "the program does not read from the console"
        time.sleep(0.01)


def converse(arguments, dialogue, exit_code):
    """Waits for each text of `dialogue`, and then types its keys."""
    master, slave = os.openpty()
    fcntl.ioctl(master, termios.TIOCSWINSZ, struct.pack("4H", 30, 100, 0, 0))
    process = subprocess.Popen(["wine", MEZZO, *arguments], preexec_fn=lambda: os.login_tty(slave))
    if "-it" in arguments:
        wait_for_raw_mode(slave)
    screen = b""
    for text, keys in dialogue:
        while text.encode() not in ESCAPE_SEQUENCE.sub(b"", screen):
            assert select.select([master], [], [], TIMEOUT)[0], f"{arguments}, exit code {process.poll()}: no {text} in {screen}"
            screen += os.read(master, 4096)
        os.write(master, keys.encode())
    assert process.wait(TIMEOUT) == exit_code, (process, screen)


# The keys arrive without Enter only in raw mode. Wine 8 does not deliver Ctrl-C as a key.
converse(["exec", "-it", "box", "--", "sh", "-c", SCRIPT], [("é:30x100", "ü\x04"), ("c3bc04", "")], 9)
converse(["run", "--", "sh", "-c", "echo waiting-$((1+1)); exec sleep 600"], [("waiting-2", "\x03")], 130)
