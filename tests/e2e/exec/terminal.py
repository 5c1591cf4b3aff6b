"""Operates `mezzo` on a pseudo-terminal. The task `box` runs a shell in a terminal."""

import fcntl
import os
import select
import struct
import subprocess
import sys
import termios
import time

MEZZO, TIMEOUT = sys.argv[1], int(sys.argv[2])
ALL_BYTES = bytes(range(256))
SCRIPT = """
echo "$TERM $(stty size)"
until [ "$(stty size)" = "40 120" ]; do sleep 0.05; done
trap 'interrupted=1' INT; echo resized
until [ $interrupted ]; do sleep 0.05; done
stty raw -echo -iexten; echo raw; head -c 256; exit 9
"""


class Terminal:
    def __init__(self, *arguments):
        self.master, self.slave = os.openpty()
        self.settings, self.unread = termios.tcgetattr(self.slave), b""
        self.resize(30, 100)
        self.process = subprocess.Popen([MEZZO, *arguments], preexec_fn=lambda: os.login_tty(self.slave))
        deadline = time.monotonic() + TIMEOUT
        while termios.tcgetattr(self.slave) == self.settings:
            assert self.process.poll() is None and time.monotonic() < deadline, f"{arguments}: no raw mode"
            time.sleep(0.01)

    def resize(self, rows, columns):
        fcntl.ioctl(self.master, termios.TIOCSWINSZ, struct.pack("4H", rows, columns, 0, 0))

    def type(self, keys):
        os.write(self.master, keys)

    def expect(self, text):
        while text not in self.unread:
            assert select.select([self.master], [], [], TIMEOUT)[0], f"{self.process.args}: no {text} in {self.unread}"
            self.unread += os.read(self.master, 4096)
        self.unread = self.unread.partition(text)[2]

    def expect_exit(self, code):
        assert self.process.wait(TIMEOUT) == code, self.process
        assert termios.tcgetattr(self.slave) == self.settings, "the terminal was not restored"


for command in (["exec", "-it", "box"], ["run", "-it"]):
    terminal = Terminal(*command, "--", "sh", "-c", SCRIPT)
    terminal.expect(b"xterm 30 100")
    terminal.resize(40, 120)
    terminal.expect(b"resized")
    terminal.type(b"\x03")
    terminal.expect(b"raw\n")
    terminal.type(ALL_BYTES)
    terminal.expect(ALL_BYTES)
    terminal.expect_exit(9)

terminal = Terminal("exec", "box")
terminal.process.terminate()
terminal.expect_exit(143)

terminal = Terminal("attach", "-it", "box")
terminal.type(b"code=4; stty size\r")
terminal.expect(b"30 100")
terminal.type(b"\x10\x11")
terminal.expect_exit(0)

terminal = Terminal("attach", "-it", "box")
terminal.type(b"exit $code\r")
terminal.expect_exit(4)
