"""Stores each record in several indices with one replica, so that a write involves every node."""

import os
from unittest import TestCase

from elasticsearch import AuthenticationException, Elasticsearch, helpers

import ledger

INDICES = ["records-0", "records-1", "records-2"]
SETTINGS = {"number_of_replicas": 1, "refresh_interval": -1, "unassigned.node_left.delayed_timeout": "20s"}
# Requests go to the nodes in turn, so the client must skip a frozen node.
OPTIONS = {"request_timeout": 20, "retry_on_timeout": True, "dead_node_backoff_factor": 30}


class Client:
    def __init__(self, endpoints, files):
        addresses = endpoints["addresses"].split(",")
        # By default, the primary alone acknowledges a write while its replica recovers. That write is lost with the disk.
        self.copies = min(2, len(addresses))
        trust = {"ca_certs": os.environ["TRUSTED_FILE"]} if addresses[0].startswith("https:") else {}
        anonymous = Elasticsearch(addresses, **OPTIONS, **trust)
        with TestCase().assertRaises(AuthenticationException):
            anonymous.info()
        self.session = anonymous.options(basic_auth=(endpoints["user"], endpoints["password"]))
        for index in INDICES:
            if not self.session.indices.exists(index=index):
                self.session.indices.create(index=index, settings=SETTINGS)

    def write(self, number):
        items = [{"_index": index, "_id": str(number), "number": number} for index in INDICES]
        # The helper checks the status of each item.
        helpers.bulk(self.session, items, wait_for_active_shards=self.copies, timeout="15s")

    def numbers(self, index):
        self.session.indices.refresh(index=index)
        return {hit["_source"]["number"] for hit in helpers.scan(self.session, index=index)}

    def read(self):
        return set.intersection(*map(self.numbers, INDICES))

    def delete(self, number):
        self.session.delete(index=INDICES[0], id=str(number))

    def close(self):
        self.session.close()


ledger.run(Client, pause=1)
