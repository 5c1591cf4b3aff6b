"""Submits a job for each record. The job writes the square of the record's number to HDFS.

The job is a shell command, which is far cheaper than a JVM. It never registers as an ApplicationMaster, so YARN uses all
its attempts and then reports a failure. Only its output counts.
"""

import base64
import contextlib
import json
import time
import urllib.request

import ledger

JOB = """square=$(({number} * {number}))
while true; do
  for url in {{{namenodes}}}/webhdfs/v1/records/{number}; do
    [ "$(curl -sfLm 20 "$url?op=OPEN")" = $square ] && exit
    curl -sfLm 20 -X PUT -H Content-Type:application/octet-stream -d $square "$url?op=CREATE&overwrite=true" || sleep 0.5
  done
done"""
UNSAVED_STATES = ["NEW", "NEW_SAVING", "SUBMITTED"]


def request(method, url, body=None):
    headers = {"Accept": "application/json", "Content-Type": "application/json"}
    message = urllib.request.Request(url, body and json.dumps(body).encode(), headers, method=method)
    with urllib.request.urlopen(message, timeout=15) as response:
        return json.loads(response.read() or "null")


def find_active(urls):
    for url in urls.split(","):
        with contextlib.suppress(OSError), urllib.request.urlopen(f"{url}/isActive", timeout=5):
            return url
    raise ConnectionError(f"none of {urls} is active")


class Client:
    def __init__(self, endpoints, files):
        cluster = find_active(endpoints["http"]) + "/ws/v1/cluster"
        self.apps, self.metrics = f"{cluster}/apps", f"{cluster}/metrics"
        self.namenodes = endpoints["hdfs_http"]
        self.records = find_active(self.namenodes) + "/webhdfs/v1/records"

    def write(self, number):
        # On a slow machine, the queue would otherwise grow without bound.
        while request("GET", self.metrics)["clusterMetrics"]["appsPending"] > 0:
            time.sleep(2)
        app = request("POST", f"{self.apps}/new-application?user.name=test")["application-id"]
        # YARN puts the command in double quotes without escaping it.
        script = base64.b64encode(JOB.format(number=number, namenodes=self.namenodes).encode()).decode()
        job = {
            "application-id": app,
            "am-container-spec": {"commands": {"command": f"echo {script} | base64 -d | bash"}},
            "max-app-attempts": 3,
            "resource": {"memory": 128, "vCores": 1},
        }
        request("POST", f"{self.apps}?user.name=test", job)
        while request("GET", f"{self.apps}/{app}/state")["state"] in UNSAVED_STATES:
            time.sleep(0.5)

    def read(self):
        while request("GET", f"{self.apps}?states=ACCEPTED,RUNNING")["apps"]:
            time.sleep(2)
        listing = request("GET", f"{self.records}?op=LISTSTATUS")["FileStatuses"]["FileStatus"]
        numbers = (int(status["pathSuffix"]) for status in listing)
        return [number for number in numbers if request("GET", f"{self.records}/{number}?op=OPEN") == number**2]

    def delete(self, number):
        request("DELETE", f"{self.records}/{number}?op=DELETE")

    def close(self):
        pass


ledger.run(Client, pause=10)
