"""An agent plugin that behaves as the test says: scripted.py SOCKET

SOCKET.script maps calls to a response in JSON, or to "hang", "fail" or "garbage". The directory SOCKET.state has a
file for each container. All plugins of a directory append their calls to the file `calls`.

The server is a child process, whose pid is in SOCKET.pid. If the test kills it, a new child starts, which is much
cheaper than a new interpreter.
"""

import ctypes
import json
import os
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
from google.protobuf.json_format import MessageToDict, ParseDict
from mezzo.plugin.v1 import agent_plugin_pb2 as api

SOCKET = Path(sys.argv[1])
STATE = SOCKET.with_suffix(".state")
LOG = os.open(SOCKET.with_name("calls"), os.O_WRONLY | os.O_APPEND | os.O_CREAT)
SERVICE = api.DESCRIPTOR.services_by_name["AgentPlugin"]
LOCK = threading.Lock()
PR_SET_PDEATHSIG = 1


def change_state(call, request, succeeds):
    if call in ("Prepare", "Isolate"):
        (STATE / request.container.id).touch()
    elif call == "Cleanup" and succeeds:
        (STATE / request.container.id).unlink(missing_ok=True)
    elif call == "Synchronize" and succeeds:
        for id in set(os.listdir(STATE)) - {container.id for container in request.containers}:
            (STATE / id).unlink()


def handler(method):
    call = method.name

    def respond(request, context):
        script = json.loads(SOCKET.with_suffix(".script").read_text())
        action = script.get(call, {"calls": api.Call.keys()[1:]} if call == "Describe" else {})
        with LOCK:
            if context.is_active():
                change_state(call, request, isinstance(action, dict))
        entry = {"plugin": SOCKET.stem, "call": call, "hangs": action == "hang"}
        entry |= MessageToDict(request, preserving_proto_field_name=True)
        os.write(LOG, f"{json.dumps(entry)}\n".encode())
        if action == "hang" or call == "Watch":
            ended = threading.Event()
            if context.add_callback(ended.set):
                ended.wait()
            action = "fail"
        if action == "fail":
            context.abort(grpc.StatusCode.INTERNAL, "out of order")
        if action == "garbage":
            return b"\xff" * 20
        return ParseDict(action, getattr(api, method.output_type.name)()).SerializeToString()

    return grpc.unary_unary_rpc_method_handler(respond, getattr(api, method.input_type.name).FromString)


while os.fork():
    if not os.WIFSIGNALED(os.wait()[1]):
        sys.exit("the server has failed")
ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, int(signal.SIGKILL))
SOCKET.with_suffix(".pid").write_text(str(os.getpid()))
STATE.mkdir(exist_ok=True)
handlers = {method.name: handler(method) for method in SERVICE.methods}
server = grpc.server(ThreadPoolExecutor(16), [grpc.method_handlers_generic_handler(SERVICE.full_name, handlers)])
server.add_insecure_port(f"unix:{SOCKET}")
server.start()
server.wait_for_termination()
