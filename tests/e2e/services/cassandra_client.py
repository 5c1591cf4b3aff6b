"""Stores each record as a row with up to three replicas. Reads and writes need a quorum of the local data center.

With a service's endpoints as its argument, the script only prints the records.
"""

import json
import os
import socket
import ssl
import sys

from cassandra import ConsistencyLevel
from cassandra.auth import PlainTextAuthProvider
from cassandra.cluster import EXEC_PROFILE_DEFAULT, Cluster, ExecutionProfile
from cassandra.policies import DCAwareRoundRobinPolicy

import ledger


def requires_certificate(address):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    try:
        with context.wrap_socket(socket.create_connection(address, timeout=30)) as connection:
            connection.recv(1)
    except ssl.SSLError as error:
        return "CERTIFICATE" in str(error)
    return False


class Client:
    def __init__(self, endpoints, files):
        nodes = [node.split(":") for node in endpoints["addresses"].split(",")]
        policy = DCAwareRoundRobinPolicy(endpoints["datacenter"])
        self.session = Cluster(
            [(host, int(port)) for host, port in nodes],
            auth_provider=PlainTextAuthProvider(endpoints["user"], endpoints["password"]),
            execution_profiles={EXEC_PROFILE_DEFAULT: ExecutionProfile(policy, consistency_level=ConsistencyLevel.LOCAL_QUORUM)},
            ssl_context=ssl.create_default_context(cafile=os.environ["TRUSTED_FILE"]) if endpoints["tls"] == "true" else None,
            protocol_version=5,
            schema_metadata_enabled=False,
            connect_timeout=20,
            control_connection_timeout=20,
        ).connect()
        try:
            replication = {"class": "NetworkTopologyStrategy", endpoints["datacenter"]: min(3, len(nodes))}
            self.session.execute(f"CREATE KEYSPACE IF NOT EXISTS ledger WITH replication = {replication}")
            self.session.execute("CREATE TABLE IF NOT EXISTS ledger.records (number int PRIMARY KEY)", timeout=60)
        except Exception:
            self.close()
            raise

    def write(self, number):
        self.session.execute("INSERT INTO ledger.records (number) VALUES (%s)", [number])

    def read(self):
        node = self.session.execute("SELECT listen_address, listen_port FROM system.local").one()
        assert requires_certificate(tuple(node)), "any program can use the gossip port"
        return [row.number for row in self.session.execute("SELECT number FROM ledger.records")]

    def delete(self, number):
        self.session.execute("DELETE FROM ledger.records WHERE number = %s", [number])

    def close(self):
        self.session.cluster.shutdown()


if len(sys.argv) > 1:
    print(sorted(Client(**json.loads(sys.argv[1])).read()))
else:
    ledger.run(Client, pause=1)
