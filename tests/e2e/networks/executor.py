"""An executor that probes its access to the agent, and finishes its task after a restart of the agent."""

import base64
import http.client
import json
import os
import subprocess
import time

TOKEN = {"Authorization": "Bearer " + os.environ["MESOS_EXECUTOR_AUTHENTICATION_TOKEN"]}
SUBSCRIBE = {"type": "SUBSCRIBE", "subscribe": {}}


def post(call, headers=TOKEN, path="/api/v1/executor"):
    ids = {
        "framework_id": {"value": os.environ["MESOS_FRAMEWORK_ID"]},
        "executor_id": {"value": os.environ["MESOS_EXECUTOR_ID"]},
    }
    connection = http.client.HTTPConnection(os.environ["MESOS_AGENT_ENDPOINT"])
    headers = {"Content-Type": "application/json", **headers}
    connection.request("POST", path, json.dumps(ids | call), headers)
    return connection.getresponse()


def grpc_headers(authorization):
    url = os.environ["MESOS_AGENT_ENDPOINT"] + "/mezzo.v1.executor.Executor/Connect"
    headers = ["-H", "Content-Type: application/grpc", "-H", "Authorization: " + authorization]
    curl = ["curl", "-si", "--http2-prior-knowledge", "-X", "POST", *headers, url]
    return subprocess.check_output(curl, text=True).splitlines()


def subscribe():
    while True:
        try:
            return post(SUBSCRIBE)
        except ConnectionError:
            time.sleep(0.05)


def report(state):
    status = {
        "task_id": {"value": "task"},
        "state": state,
        "source": "SOURCE_EXECUTOR",
        "uuid": base64.b64encode(os.urandom(16)).decode(),
    }
    assert post({"type": "UPDATE", "update": {"status": status}}).status == 202


assert post(SUBSCRIBE, headers={}).status == 401
assert post(SUBSCRIBE | {"executor_id": {"value": "other"}}).status == 403
# UNAUTHENTICATED without the token; with it, INVALID_ARGUMENT for the empty stream.
assert "grpc-status: 16" in grpc_headers("")
assert "grpc-status: 3" in grpc_headers(TOKEN["Authorization"])
for path, code in [("/state", 404), ("/api/v1", 403), ("/files/debug", 404)]:
    assert post({"type": "GET_STATE"}, path=path).status == code
child = {"value": "child", "parent": {"value": os.environ["MESOS_CONTAINER_ID"]}}
REMOVE = {"type": "REMOVE_CONTAINER", "remove_container": {"container_id": child}}
assert post(REMOVE, path="/api/v1").status == 200
assert post(REMOVE, headers={}, path="/api/v1").status == 404

events = subscribe()
while json.loads(events.read(int(events.readline())))["type"] != "LAUNCH":
    pass
try:
    report("TASK_RUNNING")
    events.read()
except (http.client.IncompleteRead, ConnectionError):
    events = subscribe()
report("TASK_FINISHED")
events.read()
