"""An allocation policy. Roles get the weights in a JSON file, such as {"web": 3, "batch": 1}.
Within a role, frameworks that have recently used few CPUs come first.

    python3 policy.py /run/plugins/policy.sock weights.json
"""

import json
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
from mezzo.plugin.v1 import policy_plugin_pb2 as api
from mezzo.plugin.v1 import policy_plugin_pb2_grpc as service

# The usage arrives once a second, so past use counts half after ten minutes.
DECAY = 0.5 ** (1 / 600)


def cpu_shares(usage):
    """Returns each framework's fraction of the cluster's CPUs, over all its roles."""
    shares, total = Counter(), usage.total.get("cpus") or 1
    for framework in usage.frameworks:
        shares[framework.id] += framework.allocated.get("cpus", 0) / total
    return shares


class Policy(service.PolicyPluginServicer):
    def __init__(self, weights_file):
        self.weights_file = weights_file

    def Watch(self, usages, context):
        averages = {}
        for usage in usages:
            averages = {
                id: DECAY * averages.get(id, 0) + (1 - DECAY) * share
                for id, share in cpu_shares(usage).items()
            }
            yield api.AllocationPolicy(
                role_weights=json.loads(self.weights_file.read_text()),
                framework_weights={id: 1 / (1 + 9 * share) for id, share in averages.items()},
            )


if __name__ == "__main__":
    socket, weights_file = sys.argv[1:]
    server = grpc.server(ThreadPoolExecutor(max_workers=4))
    service.add_PolicyPluginServicer_to_server(Policy(Path(weights_file)), server)
    server.add_insecure_port(f"unix:{socket}")
    server.start()
    server.wait_for_termination()
