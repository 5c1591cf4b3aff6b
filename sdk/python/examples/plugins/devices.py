"""An isolator that offers devices as the resource `fpgas`, and gives each to one task at a time.

    python3 devices.py /run/plugins/fpga.sock FIRMWARE_DIRECTORY /dev/fpga0 /dev/fpga1
"""

import json
import os
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
from mezzo.plugin.v1 import agent_plugin_pb2 as api
from mezzo.plugin.v1 import agent_plugin_pb2_grpc as service


class Devices(service.AgentPluginServicer):
    def __init__(self, state_file, firmware, devices):
        self.state_file, self.firmware, self.devices = state_file, firmware, devices
        self.lock = threading.Lock()
        # Maps devices to container ids. The file lets the plugin restart while tasks run.
        self.owners = json.loads(state_file.read_text()) if state_file.exists() else {}

    def save(self, owners):
        partial = self.state_file.with_suffix(".new")
        partial.write_text(json.dumps(owners))
        partial.replace(self.state_file)
        self.owners = owners

    def owned_by(self, container_id):
        return [device for device in self.devices if self.owners.get(device) == container_id]

    def release(self, has_ended, context):
        with self.lock:
            if context.is_active():
                self.save({path: id for path, id in self.owners.items() if not has_ended(id)})

    def Describe(self, request, context):
        return api.DescribeResponse(
            calls=[api.SYNCHRONIZE, api.PREPARE, api.ISOLATE, api.WATCH, api.CLEANUP],
            resources={"fpgas": api.Amount(scalar=len(self.devices))},
            only_with_resources=True,
        )

    def Synchronize(self, request, context):
        existing = {container.id for container in request.containers}
        self.release(lambda id: id not in existing, context)
        return api.SynchronizeResponse()

    def Prepare(self, request, context):
        container, count = request.container, request.container.resources["fpgas"].scalar
        if container.kind in (api.Container.EXECUTOR, api.Container.POD) or count % 1:
            return api.PrepareResponse(rejection="request whole fpgas, and for a command task")
        with self.lock:
            # A repeated call gets the same devices.
            chosen = self.owned_by(container.id) or self.owned_by(None)[: int(count)]
            if len(chosen) < count:
                return api.PrepareResponse(rejection=f"only {len(chosen)} fpgas are free")
            # Abandon a call that has timed out: its container may be gone already.
            if context.is_active():
                self.save({**self.owners, **dict.fromkeys(chosen, container.id)})
        return api.PrepareResponse(environment={"FPGA_DEVICES": ",".join(chosen)})

    def Isolate(self, request, context):
        target = f"{request.container.sandbox}/firmware"
        return api.IsolateResponse(
            mounts=[api.Mount(host_path=self.firmware, container_path=target, read_only=True)],
            devices=[api.Device(path=path) for path in self.owned_by(request.container.id)],
        )

    def Watch(self, request, context):
        while context.is_active():
            for device, id in self.owners.items():
                if not os.path.exists(device):
                    yield api.Limitation(container_id=id, message=f"{device} has shut down")
            time.sleep(1)

    def Cleanup(self, request, context):
        self.release(lambda id: id == request.container.id, context)
        return api.CleanupResponse()


if __name__ == "__main__":
    socket, firmware, *devices = map(os.path.abspath, sys.argv[1:])
    plugin = Devices(Path(socket).with_suffix(".json"), firmware, devices)
    server = grpc.server(ThreadPoolExecutor(max_workers=8))
    service.add_AgentPluginServicer_to_server(plugin, server)
    server.add_insecure_port(f"unix:{socket}")
    server.start()
    server.wait_for_termination()
