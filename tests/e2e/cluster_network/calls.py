"""Calls a URL on new connections for some seconds. Prints the start time of each failed call."""

import sys
import time
from concurrent.futures import ThreadPoolExecutor
from urllib.request import ProxyHandler, build_opener

url = sys.argv[1]
seconds, timeout = map(float, sys.argv[2:])
opener = build_opener(ProxyHandler({}))

calls = []
with ThreadPoolExecutor(max_workers=200) as pool:
    end = time.time() + seconds
    while time.time() < end:
        calls.append((time.time(), pool.submit(lambda: opener.open(url, timeout=timeout).read())))
        time.sleep(0.05)

print(*(start for start, call in calls if call.exception()))
