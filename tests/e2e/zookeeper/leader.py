"""Finds the leader as pymesos does. Prints its address, and the content of its node with sorted keys."""

import json
import re
import sys

from kazoo.client import KazooClient

servers, path = sys.argv[1:]
client = KazooClient(hosts=servers, timeout=30)
client.start(timeout=30)
children = [child for child in client.get_children(path) if child != "log_replicas"]
for child in children:
    if not re.fullmatch(r"json\.info_\d{10}", child):
        sys.exit(f"{child} is no name of a master's node")
    acl, stat = client.get_acls(f"{path}/{child}")
    if not stat.ephemeralOwner:
        sys.exit(f"{child} stays when its master ends")
    if sorted((entry.id.scheme, entry.id.id.split(":")[0], entry.perms) for entry in acl) != [
        ("digest", "mezzo", 31),
        ("world", "anyone", 1),
    ]:
        sys.exit(f"{child} may be used by {acl}")
content, _ = client.get(f"{path}/{min(children)}")
master = json.loads(content)
print(f"{master['address']['ip']}:{master['address']['port']}")
print(json.dumps(master, sort_keys=True))
client.stop()
