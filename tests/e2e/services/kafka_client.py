"""Stores each record in every partition of a topic, so that a write needs every leader.

With the service's endpoints as its argument, the script prints the brokers and racks of the partitions instead.
"""

import contextlib
import json
import os
import sys

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

import ledger

TOPIC = "records"
PARTITIONS = range(6)
TIMEOUT_SECONDS = 30


class Client:
    def __init__(self, endpoints, files):
        self.settings = {
            "bootstrap.servers": endpoints["addresses"],
            "security.protocol": endpoints["security"].split()[0],
            "sasl.mechanism": "PLAIN",
            "sasl.username": endpoints["user"],
            "sasl.password": endpoints["password"],
            "log_level": 3,
        }
        if self.settings["security.protocol"] == "SASL_SSL":
            self.settings["ssl.ca.location"] = os.environ["TRUSTED_FILE"]
        self.admin = AdminClient(self.settings)
        while TOPIC not in self.admin.list_topics(timeout=TIMEOUT_SECONDS).topics:
            self.admin.create_topics([NewTopic(TOPIC, len(PARTITIONS))])[TOPIC].exception(TIMEOUT_SECONDS)
        self.producer = Producer(self.settings | {"acks": "all", "enable.idempotence": True})

    def write(self, number):
        errors = []
        for partition in PARTITIONS:
            self.producer.produce(TOPIC, str(number), partition=partition, on_delivery=lambda error, _: errors.append(error))
        self.producer.flush(TIMEOUT_SECONDS)
        if errors != [None] * len(PARTITIONS):
            raise KafkaException(errors)

    def records(self, partition):
        """Yields the number and the offset of each record."""
        settings = self.settings | {"group.id": "ledger", "enable.auto.commit": False, "enable.partition.eof": True}
        with contextlib.closing(Consumer(settings)) as consumer:
            consumer.assign([TopicPartition(TOPIC, partition, OFFSET_BEGINNING)])
            while (message := consumer.poll(TIMEOUT_SECONDS)) is not None and not message.error():
                yield int(message.value()), message.offset()
            if message is None or message.error().code() != KafkaError._PARTITION_EOF:
                raise KafkaException(f"could not read partition {partition} to its end")

    def read(self):
        logs = [[number for number, _ in self.records(partition)] for partition in PARTITIONS]
        for log in logs:
            assert log == sorted(set(log)), f"records are out of order or duplicated: {log}"
        return set.intersection(*map(set, logs))

    def delete(self, number):
        offsets = dict(self.records(0))
        # An earlier attempt can succeed without an answer.
        if number not in offsets:
            return
        end = TopicPartition(TOPIC, 0, offsets[number] + 1)
        for deletion in self.admin.delete_records([end]).values():
            deletion.result(TIMEOUT_SECONDS)

    def close(self):
        self.producer.purge()

    def placement(self):
        racks = {broker.id: broker.rack for broker in self.admin.describe_cluster().result(TIMEOUT_SECONDS).nodes}
        partitions = self.admin.list_topics(timeout=TIMEOUT_SECONDS).topics[TOPIC].partitions.values()
        return [[(broker, racks[broker]) for broker in partition.replicas] for partition in partitions]


if len(sys.argv) > 1:
    service = json.loads(sys.argv[1])
    print(json.dumps(Client(service["endpoints"], service["files"]).placement()))
else:
    ledger.run(Client, pause=1)
