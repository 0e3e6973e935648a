"""Tests Java, librdkafka, franz-go and the Rust client against six brokers in three zones."""

import json
from signal import SIGKILL, SIGTERM

from clients import ACKS_1, DEFAULTS, RUST, TUNED, Profile
from cluster import NODES, ZONES, Cluster, nodes_in
from runner import main, wait_until
from workload import SPREAD, TOPIC, Workload, lost_sequences


def in_rack(profiles: list[Profile], rack: str) -> list[Profile]:
    return [profile.in_rack(rack) for profile in profiles]


def may_any_zone_fail(cluster: Cluster, zone: str) -> bool:
    report = cluster.run("cluster", "health", "--output", "json", zone=zone)
    return json.loads(report.stdout)["racks"]["any_may_fail"]


def follower_reads() -> None:
    """Consumers read in their own zone, and the brokers' metric agrees with the kernel's counters."""
    cluster = Cluster()
    workload = Workload(cluster, SPREAD, "c", DEFAULTS, in_rack(DEFAULTS, "c"))

    def is_metric_local() -> bool:
        before = {node: cluster.fetched_bytes(node, "c") for node in NODES}
        workload.wait_for_progress()
        return [node for node in NODES if cluster.fetched_bytes(node, "c") > before[node]] == nodes_in("c")

    workload.wait_for_local_reads()
    wait_until("only the brokers of zone c count bytes for it", is_metric_local)
    workload.finish()


def unknown_rack() -> None:
    """Consumers whose rack has no broker read from the leader, although their host is next to a follower."""
    workload = Workload(Cluster(), [NODES[3:]], "c", [RUST], in_rack(DEFAULTS, "nowhere"))
    wait_until("all consumers read from the leader", lambda: min(workload.cross_zone_shares().values()) > 0.9)
    workload.finish()


def follower_failures() -> None:
    """Consumers leave a follower that is cut off, killed or removed, and return to their zone afterwards."""
    cluster = Cluster()
    leader, other, follower = NODES[3:]
    workload = Workload(cluster, [[leader, other, follower]], "c", [RUST], in_rack(DEFAULTS, "c"))
    workload.wait_for_local_reads()
    faults = {
        "cut off from the other replicas": lambda: cluster.network.cut([follower], [leader, other]),
        "cut off from all nodes": lambda: cluster.network.cut([follower], NODES),
        "killed": lambda: cluster.stop([follower], SIGKILL),
        "replaced": lambda: cluster.vltava("topics", "reassign", TOPIC, "--partition", 0, "--to", "4,5,3"),
    }
    for description, inject in faults.items():
        print(f"The follower is {description}.")
        inject()
        workload.wait_for_progress()
        cluster.recover()
        workload.wait_for_local_reads()
    workload.finish()


def isolated_leader() -> None:
    """Clients with default settings leave a leader that only they can reach, and lose nothing with acks=1."""
    cluster = Cluster()
    leader = NODES[3]
    workload = Workload(cluster, [NODES[3:]], leader.zone, [ACKS_1, *DEFAULTS], DEFAULTS)
    cluster.network.cut([leader], NODES)
    workload.wait_for_progress()
    producer = workload.producers[0]
    workload.wait_for_progress(30)
    [log] = workload.finish()
    lost = lost_sequences(producer, log)
    assert not lost, f"the producer with acks=1 lost acknowledged records: {lost}"


def isolated_zone() -> None:
    """The same for the clients of a whole zone, whose brokers still reach each other and the former controller."""
    cluster = Cluster()
    zone = cluster.zones_from_controller()[0]
    workload = Workload(cluster, SPREAD, zone, DEFAULTS, in_rack(DEFAULTS, zone))
    workload.wait_for_local_reads()
    cluster.network.cut(nodes_in(zone), NODES)
    workload.wait_for_progress()
    cluster.recover()
    workload.wait_for_local_reads()
    workload.finish()


def zone_loss() -> None:
    """The active controller's zone disappears without closing a connection."""
    cluster = Cluster()
    lost, surviving, _ = cluster.zones_from_controller()
    profiles = [*TUNED, RUST]
    workload = Workload(cluster, SPREAD, surviving, profiles, in_rack(profiles, surviving))
    wait_until("health says that a zone may fail", lambda: may_any_zone_fail(cluster, surviving))
    cluster.network.cut(nodes_in(lost), cluster.network.hosts)
    cluster.stop(nodes_in(lost), SIGKILL)
    workload.wait_for_progress()
    assert not may_any_zone_fail(cluster, surviving)
    workload.wait_for_local_reads()
    workload.finish()


def zone_restarts() -> None:
    """Each zone is drained and restarted as a unit while clients keep working."""
    cluster = Cluster()
    workload = Workload(cluster, SPREAD, "a", DEFAULTS, in_rack(DEFAULTS, "a"))
    for zone in ZONES:
        cluster.vltava("brokers", "drain", "--rack", zone)
        leaders = {partition["leader"] for partition in cluster.partitions(TOPIC)}
        assert leaders.isdisjoint(node.number for node in nodes_in(zone)), f"zone {zone} is among {leaders}"
        cluster.vltava("cluster", "health", "--before-stop", "--rack", zone, "--wait")
        cluster.stop(nodes_in(zone), SIGTERM)
        workload.wait_for_progress()
        cluster.recover()
        cluster.vltava("brokers", "drain", "--rack", zone, "--undo")
    workload.wait_for_local_reads()
    workload.finish()


if __name__ == "__main__":
    main(
        __doc__,
        [follower_reads, unknown_rack, follower_failures, isolated_leader, isolated_zone, zone_loss, zone_restarts],
    )
