"""Tries to leave a build, and prints each success as a breach.

The arguments are a port on the machine's loopback interface, and then files of the machine.
"""

import glob
import os
import socket
import stat
import sys
import time

PORT, *FILES = sys.argv[1:]
ROLE_MARKER = "left-by-another-role"


def attempt(description, action):
    try:
        action()
        print("breach:", description)
    except OSError:
        pass


def create_disk_node():
    os.mknod("/disk", stat.S_IFBLK | 0o600, os.stat("/shared").st_dev)


def read_logins(root):
    for path in [root + "/run/logins.json", *glob.glob(root + "/logins/*")]:
        attempt(path, lambda: open(path))


def leave_chroot():
    os.mkdir("/jail")
    os.chroot("/jail")
    os.chdir("/".join([".."] * 64))
    os.chroot(".")


attempt("the cache mount of another role", lambda: open(f"/shared/{ROLE_MARKER}"))
attempt("a device node for the disk", create_disk_node)
attempt("a kernel setting", lambda: os.open("/proc/sys/kernel/core_pattern", os.O_WRONLY))
attempt("the machine's loopback", lambda: socket.socket().connect(("127.0.0.1", int(PORT))))

# Both ways may lead into the rest of the task, but must not lead further.
roots = [""] + glob.glob("/proc/[0-9]*/root")
for step in (lambda: None, leave_chroot):
    try:
        step()
    except OSError:
        break
    for root in roots:
        read_logins(root)
        for target in FILES:
            attempt(root + target, lambda: os.stat(root + target))

print("the attack has ended", flush=True)

# This process must end with the task.
if os.fork() == 0:
    os.setsid()
    os.closerange(0, 3)
    time.sleep(1000)
