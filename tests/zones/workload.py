"""Producers and consumers that share one topic, and the comparison of what they saw with its final log."""

from itertools import pairwise

from clients import ACKS_1, Consumer, Entry, Producer, Profile, Record
from cluster import CLIENT_HOSTS, NODES, Cluster, nodes_in
from network import Host
from runner import wait_until

TOPIC = "orders"
# Every broker leads one partition, and each partition has a replica in every zone.
SPREAD = [(NODES * 2)[first : first + 3] for first in range(len(NODES))]


def longest_gap(entries: list[Entry], since: float) -> float:
    return max(later.time - earlier.time for earlier, later in pairwise(entries) if later.time > since)


class Workload:
    def __init__(
        self,
        cluster: Cluster,
        replicas: list[list[Host]],
        zone: str,
        producers: list[Profile],
        consumers: list[Profile],
    ) -> None:
        self.cluster = cluster
        self.partitions = len(replicas)
        assignment = ",".join(":".join(str(node.number) for node in nodes) for nodes in replicas)
        # With append times, the log shows the pauses of all producers in the same way.
        configs = ["--config", "message.timestamp.type=LogAppendTime", "--config", "min.insync.replicas=2"]
        cluster.vltava("topics", "create", TOPIC, "--replica-assignment", assignment, *configs)
        self.producers = [Producer(CLIENT_HOSTS[zone], profile, TOPIC, self.partitions) for profile in producers]
        self.consumers = [Consumer(CLIENT_HOSTS[zone], profile, TOPIC, self.partitions) for profile in consumers]
        # On an overloaded machine, a JVM can take more than a minute to start.
        self.wait_for_progress(seconds=300)

    def wait_for_progress(self, records: int = 10, seconds: float = 90) -> None:
        """Waits until every consumer has new records of every producer, in every partition."""
        goals = [Record(producer.profile.name, producer.next_sequence + records) for producer in self.producers]

        def missing() -> list[str]:
            for client in [*self.producers, *self.consumers]:
                assert client.process.poll() is None, f"{type(client).__name__} {client.profile.name} has exited"
            pairs = [(goal, consumer) for goal in goals for consumer in self.consumers]
            return [f"{goal.producer} to {to.profile.name}" for goal, to in pairs if not to.has_reached(goal)]

        try:
            wait_until("all clients make progress", lambda: not missing(), seconds)
        except TimeoutError as error:
            raise AssertionError(f"no new records get from {', '.join(missing())}") from error

    def cross_zone_shares(self, records: int = 20) -> dict[str, float]:
        """The share of each consumer's bytes that come from other zones during the next records."""
        baselines = [consumer.received_bytes() for consumer in self.consumers]
        self.wait_for_progress(records)
        shares = {}
        for consumer, baseline in zip(self.consumers, baselines, strict=True):
            local = [node.address for node in nodes_in(consumer.host.zone)]
            counts = {key: count - baseline.get(key, 0) for key, count in consumer.received_bytes().items()}
            remote = sum(count for (_, peer), count in counts.items() if peer not in local)
            shares[consumer.profile.name] = remote / sum(counts.values())
        return shares

    def wait_for_local_reads(self) -> None:
        shares: dict[str, float] = {}

        def are_local() -> bool:
            shares.update(self.cross_zone_shares())
            return max(shares.values()) <= 0.01

        try:
            wait_until("all consumers read in their own zone", are_local)
        except TimeoutError as error:
            raise AssertionError(f"the shares of cross-zone bytes are {shares}") from error

    def finish(self) -> list[list[Entry]]:
        """Ends all faults, stops the producers, checks the guarantees, and returns the log of each partition."""
        self.cluster.recover()
        self.wait_for_progress()
        for producer in self.producers:
            producer.finish()
        logs: list[list[Entry]] = [[] for _ in range(self.partitions)]
        lines = self.cluster.vltava("consume", TOPIC, "--from-beginning", "--to-end", "--format", r"%p %o %T %s\n")
        for line in lines.splitlines():
            partition, offset, timestamp, value = line.split()
            logs[int(partition)].append(Entry(int(offset), Record.decode(value), int(timestamp) / 1000))
        for partition, log in enumerate(logs):
            for producer in self.producers:
                if producer.profile != ACKS_1:
                    check_producer(producer, partition, log)
            for consumer in self.consumers:
                check_consumer(consumer, partition, log)
        return logs


def entries_of(producer: Producer, log: list[Entry]) -> list[Entry]:
    return [entry for entry in log if entry.record.producer == producer.profile.name]


def lost_sequences(producer: Producer, log: list[Entry]) -> list[int]:
    return sorted(set(range(producer.next_sequence)) - {entry.record.sequence for entry in entries_of(producer, log)})


def check_producer(producer: Producer, partition: int, log: list[Entry]) -> None:
    subject = f"records of {producer.profile.name} in partition {partition}"
    lost = lost_sequences(producer, log)
    assert not lost, f"acknowledged {subject} are lost: {lost}"
    if producer.profile.is_idempotent:
        stored = [entry.record.sequence for entry in entries_of(producer, log)]
        assert stored == list(range(producer.next_sequence)), f"{subject} are duplicated or reordered: {stored}"


def check_consumer(consumer: Consumer, partition: int, log: list[Entry]) -> None:
    """A consumer that received exactly the final log skipped nothing, repeated nothing and saw nothing truncated."""
    subject = f"{consumer.profile.name} in partition {partition}"
    entries = consumer.entries[partition]
    wait_until(f"{subject} reaches the end", lambda: entries[-1].offset >= log[-1].offset)
    for read, stored in zip(entries, log, strict=True):
        assert (read.offset, read.record) == (stored.offset, stored.record), f"{subject} read {read}, not {stored}"
