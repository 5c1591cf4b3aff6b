"""Usage: kubernetes.py PROGRAM_DIRECTORY NODES PODS

Prints the CPU time, in milliseconds, that the control plane of Kubernetes needs for one pod. This
script takes the place of the controllers and kubelets, and its own time does not count.
It writes to the working directory, and leaves the daemons running.
"""

import http.client
import json
import os
import ssl
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

API_SERVER = "127.0.0.1:6443"
ETCD = "http://127.0.0.1:2379"
PODS = "/api/v1/namespaces/default/pods"
TOKEN = "bench"
CONNECTIONS = 8
TIMEOUT_S = 180
LOG = Path("daemons.log")


class Client:
    """One connection to the API server."""

    def __init__(self):
        # The server makes its own certificate.
        context = ssl.create_default_context(cafile="certificates/apiserver.crt")
        self.connection = http.client.HTTPSConnection(API_SERVER, context=context, timeout=TIMEOUT_S)

    def send(self, method, path, body=None):
        subtype = "merge-patch+json" if method == "PATCH" else "json"
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": f"application/{subtype}"}
        self.connection.request(method, path, json.dumps(body) if body else None, headers)

        response = self.connection.getresponse()
        text = response.read()
        if response.status >= 300:
            raise OSError(f"{method} {path} failed with {response.status}: {text}")
        return text


def send_all(requests):
    def send_share(number):
        client = Client()
        for request in requests[number::CONNECTIONS]:
            client.send(*request)

    with ThreadPoolExecutor(CONNECTIONS) as pool:
        list(pool.map(send_share, range(CONNECTIONS)))


def wait_for(path, is_expected=bool):
    deadline = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline:
        try:
            if is_expected(Client().send("GET", path)):
                return
        except OSError:
            # The server is still starting.
            pass
        time.sleep(0.5)
    sys.exit(f"{LOG.read_text()[-2000:]}\nGET {path} did not return the expected answer in time")


def start_daemon(program, flags):
    arguments = [f"--{name}={value}" for name, value in flags.items()]
    with LOG.open("a") as log:
        return subprocess.Popen([program, *arguments], stdout=log, stderr=log)


def start_api_server(programs):
    subprocess.run(["openssl", "genrsa", "-out", "key.pem"], check=True, capture_output=True)
    Path("tokens.csv").write_text(f"{TOKEN},admin,1,system:masters\n")
    daemon = start_daemon(programs / "kube-apiserver", {
        "etcd-servers": ETCD,
        "bind-address": "127.0.0.1",
        "advertise-address": "192.0.2.1",
        "cert-dir": "certificates",
        "token-auth-file": "tokens.csv",
        "service-account-issuer": "bench",
        "service-account-key-file": "key.pem",
        "service-account-signing-key-file": "key.pem",
        "service-cluster-ip-range": "10.0.0.0/24",
        # These plugins need controllers.
        "disable-admission-plugins": "ServiceAccount,TaintNodesByCondition",
    })

    wait_for("/readyz")
    wait_for("/api/v1/namespaces/default")
    return daemon


def start_scheduler(programs):
    server = {"server": f"https://{API_SERVER}", "certificate-authority": "certificates/apiserver.crt"}
    Path("kubeconfig").write_text(json.dumps({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "bench", "cluster": server}],
        "users": [{"name": "bench", "user": {"token": TOKEN}}],
        "contexts": [{"name": "bench", "context": {"cluster": "bench", "user": "bench"}}],
        "current-context": "bench",
    }))
    return start_daemon(programs / "kube-scheduler", {
        "kubeconfig": "kubeconfig",
        "leader-elect": "false",
        "secure-port": 0,
        "kube-api-qps": 5000,
        "kube-api-burst": 5000,
    })


def add_nodes(count):
    size = {"cpu": "64", "memory": "64Gi", "pods": "110"}
    status = {"capacity": size, "allocatable": size}
    nodes = [{"metadata": {"name": f"node{number}"}, "status": status} for number in range(count)]
    send_all([("POST", "/api/v1/nodes", node) for node in nodes])


def run_pods(count):
    """Takes pods from their creation to their deletion."""
    names = [f"web{number}" for number in range(count)]
    container = {"name": "web", "image": "web", "resources": {"requests": {"cpu": "1", "memory": "128Mi"}}}
    send_all([("POST", PODS, {"metadata": {"name": name}, "spec": {"containers": [container]}}) for name in names])

    unscheduled = f"{PODS}?limit=1&fieldSelector=spec.nodeName%3D"
    wait_for(unscheduled, lambda text: not json.loads(text)["items"])

    for phase in ["Running", "Succeeded"]:
        send_all([("PATCH", f"{PODS}/{name}/status", {"status": {"phase": phase}}) for name in names])
    send_all([("DELETE", f"{PODS}/{name}?gracePeriodSeconds=0") for name in names])


def cpu_seconds(daemon):
    user_ticks, system_ticks = Path(f"/proc/{daemon.pid}/stat").read_text().split()[13:15]
    return (int(user_ticks) + int(system_ticks)) / os.sysconf("SC_CLK_TCK")


def main(programs, node_count, pod_count):
    daemons = [
        start_daemon(programs / "etcd", {"listen-client-urls": ETCD, "advertise-client-urls": ETCD}),
        start_api_server(programs),
        start_scheduler(programs),
    ]
    add_nodes(node_count)
    run_pods(pod_count)

    before = sum(map(cpu_seconds, daemons))
    run_pods(pod_count)
    print((sum(map(cpu_seconds, daemons)) - before) * 1000 / pod_count)


if __name__ == "__main__":
    main(Path(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3]))
