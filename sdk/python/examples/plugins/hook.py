"""A hook that tells the master and each task the agent's rack, and labels tasks for billing.

    python3 hook.py /run/plugins/site.sock RACK
"""

import sys
from concurrent.futures import ThreadPoolExecutor

import grpc
from mezzo.plugin.v1 import agent_plugin_pb2 as api
from mezzo.plugin.v1 import agent_plugin_pb2_grpc as service


class Hook(service.AgentPluginServicer):
    def __init__(self, rack):
        self.rack = rack

    def Describe(self, request, context):
        return api.DescribeResponse(calls=[api.PREPARE], attributes={"rack": self.rack})

    def Prepare(self, request, context):
        team = request.container.role.split("/")[0]
        # These values override the task's own, so a framework cannot bill another team.
        return api.PrepareResponse(
            environment={"RACK": self.rack},
            labels={"cost-center": "shared" if team == "*" else team},
        )


if __name__ == "__main__":
    socket, rack = sys.argv[1:]
    server = grpc.server(ThreadPoolExecutor(max_workers=4))
    service.add_AgentPluginServicer_to_server(Hook(rack), server)
    server.add_insecure_port(f"unix:{socket}")
    server.start()
    server.wait_for_termination()
