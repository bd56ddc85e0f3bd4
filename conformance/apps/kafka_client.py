"""Runs one step of kafka.sh: `kafka_client.py FUNCTION [ARGUMENT...]`."""

import os
import sys
import time
from concurrent.futures import Future
from typing import Any

from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import (
    AclBinding,
    AclBindingFilter,
    AclOperation,
    AclPermissionType,
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewPartitions,
    NewTopic,
    ResourcePatternType,
    ResourceType,
)

settings = {
    "bootstrap.servers": os.environ["BROKERS"],
    "enable.metrics.push": False,
    "log_level": 2,
}
admin = AdminClient(settings)
RULE = (
    ResourceType.TOPIC,
    "private",
    ResourcePatternType.LITERAL,
    "User:alice",
    "*",
    AclOperation.READ,
    AclPermissionType.ALLOW,
)


def result(futures: dict[Any, Future[Any]]) -> Any:
    return next(iter(futures.values())).result(60)


def brokers(address: str) -> None:
    client = AdminClient({**settings, "bootstrap.servers": address})
    print(*sorted(client.list_topics(timeout=5).brokers))


def in_sync() -> None:
    """For each partition that has a leader, the replicas in sync."""
    partitions = admin.list_topics(timeout=5).topics["t"].partitions.values()
    print(
        *("+".join(map(str, sorted(p.isrs))) for p in partitions if p.leader in p.isrs)
    )


def create() -> None:
    result(admin.create_topics([NewTopic("t", 3, 2)], operation_timeout=50))


def grow() -> None:
    result(admin.create_partitions([NewPartitions("t", 4)], operation_timeout=50))


def delete() -> None:
    result(admin.delete_topics(["t"], operation_timeout=50))


def configure() -> None:
    entry = ConfigEntry(
        "log.retention.ms", "7654321", incremental_operation=AlterConfigOpType.SET
    )
    result(
        admin.incremental_alter_configs(
            [ConfigResource("broker", "1", incremental_configs=[entry])]
        )
    )


def configured() -> None:
    print(
        result(admin.describe_configs([ConfigResource("broker", "1")]))[
            "log.retention.ms"
        ].value
    )


def allow() -> None:
    result(admin.create_acls([AclBinding(*RULE)]))


def allowed() -> None:
    print(
        *(
            rule.principal
            for rule in admin.describe_acls(AclBindingFilter(*RULE)).result(60)
        )
    )


def produce(first: str, end: str) -> None:
    producer = Producer({**settings, "enable.idempotence": True})
    outcomes: list[object] = []
    for n in range(int(first), int(end)):
        producer.produce(
            "t",
            key=str(n),
            value=str(n),
            on_delivery=lambda error, _: outcomes.append(error),
        )
    producer.flush(60)
    print(outcomes.count(None))


def consume(group: str, count: str) -> None:
    consumer = Consumer(
        {**settings, "group.id": group, "auto.offset.reset": "earliest"}
    )
    consumer.subscribe(["t"])
    values: list[int] = []
    deadline = time.monotonic() + 60
    while len(values) < int(count) and time.monotonic() < deadline:
        values += [
            int(message.value())
            for message in consumer.consume(1000, 0.5)
            if not message.error()
        ]
    consumer.close()
    print(len(values), sum(values))


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:])
