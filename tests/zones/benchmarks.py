"""Measures failover pauses, follower reads and throughput across zones. It needs an idle machine."""

import subprocess
import sys
import time
from collections.abc import Callable
from signal import SIGKILL
from statistics import median, quantiles

from clients import ACKS_1, DEFAULTS, LIBRDKAFKA, RUST, TUNED, Consumer, Producer
from cluster import CLIENT_HOSTS, NODES, Cluster, nodes_in
from network import Host, Network
from runner import ROOT, main, wait_until
from workload import SPREAD, TOPIC, Workload, entries_of, longest_gap, lost_sequences

LONG_ROUND_TRIP_MS = 100
RECORD_BYTES = 1000


def measure_pauses(
    inject: Callable[[Cluster, Host], None], *, hits_controller: bool = False, hits_follower: bool = False
) -> None:
    """Prints the longest gap between two records of each client. The fault lasts until all have resumed."""
    cluster = Cluster()
    zones = cluster.zones_from_controller()
    replicas = [nodes_in(zone)[1] for zone in (zones if hits_controller else reversed(zones))]
    victim = replicas[1] if hits_follower else replicas[0]
    profiles = [*DEFAULTS, *TUNED]
    consumers = [profile.in_rack(victim.zone) for profile in profiles] if hits_follower else profiles
    workload = Workload(cluster, [replicas], replicas[1].zone, [*profiles, ACKS_1], consumers)
    # Clients limit the rate of metadata requests, so a fault just after their start would take longer.
    workload.wait_for_progress(60)
    began = time.time()
    inject(cluster, victim)
    workload.wait_for_progress(seconds=400)
    ended = time.time()
    [log] = workload.finish()
    for producer in workload.producers:
        pause = longest_gap([entry for entry in entries_of(producer, log) if entry.time < ended], began)
        print(f"producer {producer.profile.name:22} {pause:5.1f} s, {len(lost_sequences(producer, log))} records lost")
    for consumer in workload.consumers:
        pause = longest_gap([entry for entry in consumer.entries[0] if entry.time < ended], began)
        print(f"consumer {consumer.profile.name:22} {pause:5.1f} s")


def killed_leader() -> None:
    measure_pauses(lambda cluster, leader: cluster.stop([leader], SIGKILL))


def isolated_leader() -> None:
    measure_pauses(lambda cluster, leader: cluster.network.cut([leader], NODES))


def isolated_zone() -> None:
    measure_pauses(lambda cluster, leader: cluster.network.cut(nodes_in(leader.zone), NODES), hits_controller=True)


def silent_zone() -> None:
    measure_pauses(lambda cluster, leader: cluster.network.cut(nodes_in(leader.zone), cluster.network.hosts))


def isolated_follower() -> None:
    measure_pauses(lambda cluster, follower: cluster.network.cut([follower], NODES), hits_follower=True)


def cross_zone_bytes() -> None:
    consumers = [*DEFAULTS, *(profile.in_rack("c") for profile in DEFAULTS)]
    workload = Workload(Cluster(), SPREAD, "c", [RUST, LIBRDKAFKA], consumers)
    for name, share in workload.cross_zone_shares(300).items():
        print(f"consumer {name:22} {share:7.2%} of its bytes cross zones")
    workload.finish()


def follower_latency() -> None:
    """Compares when the same record reaches consumers in the leader's zone and in a follower's."""
    round_trip_ms = 20
    records = 300
    workload = Workload(Cluster(round_trip_ms), [NODES[3:]], "a", [RUST], [LIBRDKAFKA.in_rack("a")])
    distant = {
        "its follower": Consumer(CLIENT_HOSTS["b"], LIBRDKAFKA.in_rack("b"), TOPIC, 1),
        "the leader": Consumer(CLIENT_HOSTS["b"], LIBRDKAFKA, TOPIC, 1),
    }
    workload.consumers.extend(distant.values())
    workload.wait_for_progress()
    baseline = workload.consumers[0].entries[0]
    first = len(baseline)
    shares = workload.cross_zone_shares(records)
    assert shares[distant["its follower"].profile.name] < 0.05, f"the follower was not used: {shares}"
    workload.finish()
    print(f"Latency beyond that in the leader's zone, at a round trip of {round_trip_ms} ms:")
    for source, consumer in distant.items():
        extra = [1000 * (consumer.entries[0][at].time - baseline[at].time) for at in range(first, first + records)]
        print(
            f"another zone reading from {source}: p50 {median(extra):.1f} ms, p99 {quantiles(extra, n=100)[-1]:.1f} ms"
        )


def distant_link() -> None:
    """The limit that the test network and the kernel's TCP buffers set for the following rows."""
    sender, receiver = NODES[:2]
    Network([sender, receiver], LONG_ROUND_TRIP_MS)
    probe = [sys.executable, ROOT / "tests/zones/tcp_probe.py"]
    server = subprocess.Popen(receiver.command(*probe, "receive", receiver.address), stdout=subprocess.PIPE)
    server.stdout.readline()
    subprocess.run(sender.command(*probe, "send", receiver.address), check=True)


def produce(cluster: Cluster, megabytes: int, zone: str) -> float:
    size = ["--records", megabytes * 10**6 // RECORD_BYTES, "--record-size", RECORD_BYTES]
    report = cluster.query("perf", "produce", TOPIC, *size, zone=zone)
    assert report["errors"] == 0, report
    return report["megabytes_per_second"]


def distant_producer() -> None:
    cluster = Cluster(LONG_ROUND_TRIP_MS)
    cluster.vltava("topics", "create", TOPIC, "--replica-assignment", "4:5:6")
    # A short run sizes the measured one, so that it takes a similar time with any binary.
    megabytes = min(500, round(60 * produce(cluster, 10, "remote")))
    print(f"Rust producer, one partition with 3 replicas: {produce(cluster, megabytes, 'remote'):.1f} MB/s")


def distant_move() -> None:
    megabytes = 600
    cluster = Cluster(LONG_ROUND_TRIP_MS)
    cluster.vltava("topics", "create", TOPIC, "--replica-assignment", "4")
    produce(cluster, megabytes, "a")
    filled = cluster.partitions(TOPIC)[0]["high_watermark"]
    producer = Producer(CLIENT_HOSTS["a"], RUST, TOPIC, 1)
    wait_until("the producer has started", lambda: cluster.partitions(TOPIC)[0]["high_watermark"] > filled)
    began = time.monotonic()
    cluster.vltava("topics", "reassign", TOPIC, "--partition", 0, "--to", "4,5", zone="a")
    seconds = time.monotonic() - began
    assert sorted(cluster.partitions(TOPIC)[0]["isr"]) == [4, 5], "the move has not completed"
    producer.finish()
    print(f"Replica move of {megabytes} MB during 10 records/s: {megabytes / seconds:.1f} MB/s")


def distant_transaction() -> None:
    cluster = Cluster(LONG_ROUND_TRIP_MS)
    # Three leaders with ten partitions each: librdkafka sends a request for every partition.
    cluster.vltava("topics", "create", TOPIC, "--replica-assignment", ",".join(["4:5:6,5:6:4,6:4:5"] * 10))
    for partitions in [3, 30]:
        command = CLIENT_HOSTS["remote"].command(*LIBRDKAFKA.command("transact", TOPIC, partitions))
        milliseconds = median(map(float, subprocess.check_output(command, text=True).split()))
        round_trips = milliseconds / LONG_ROUND_TRIP_MS
        print(
            f"librdkafka transaction over {partitions} partitions: {milliseconds:.0f} ms, {round_trips:.1f} round trips"
        )


if __name__ == "__main__":
    failovers = [killed_leader, isolated_leader, isolated_zone, silent_zone, isolated_follower]
    long_links = [distant_link, distant_producer, distant_move, distant_transaction]
    main(__doc__, [*failovers, cross_zone_bytes, follower_latency, *long_links])
