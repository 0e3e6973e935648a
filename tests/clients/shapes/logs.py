"""Creates logs of every shape. The expected records come from the producers' acknowledgements."""

import json
import subprocess
import time
from dataclasses import dataclass, replace
from pathlib import Path

from confluent_kafka import Producer

CLUSTER = Path(__file__).parent.parent / "cluster"
SMALL_SEGMENTS = ["segment.bytes=16384", "file.delete.delay.ms=0"]
TIERED = [*SMALL_SEGMENTS, "remote.storage.enable=true", "local.retention.ms=200"]
COMPACTED = [
    *SMALL_SEGMENTS,
    "cleanup.policy=compact",
    "min.cleanable.dirty.ratio=0",
    "segment.ms=1000",
    "delete.retention.ms=0",
]


@dataclass(frozen=True)
class Log:
    """The only partition of a topic, as a consumer with read_committed must see it."""

    topic: str
    records: dict[int, bytes]
    end: int
    has_transactions: bool = False


def vltava(*arguments):
    ran = subprocess.run([CLUSTER, "vltava", *map(str, arguments)], capture_output=True, text=True)
    if ran.returncode:
        raise RuntimeError(f"{arguments}: {ran.stderr}")
    return ran.stdout


def flags(flag, values):
    return [word for value in values for word in (flag, value)]


def partition(topic):
    return json.loads(vltava("topics", "describe", topic, "--output", "json"))["topics"][0]["partitions"][0]


def wait_until(what, condition):
    deadline = time.monotonic() + 90
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(what)
        time.sleep(0.2)


def send(producer, topic, pairs, age_seconds=0):
    """Returns the offset of each pair of key and value."""
    reports = []

    def report(error, sent):
        reports.append(error or sent.offset())

    for key, value in pairs:
        producer.produce(topic, value, key, timestamp=int(time.time() - age_seconds) * 1000, on_delivery=report)
    producer.flush(60)
    assert len(reports) == len(pairs) and all(isinstance(it, int) for it in reports), reports
    return reports


def compacted(bootstrap, topic, codec):
    """Long runs of one key leave empty segments. All records but the last, which follows a run, are an hour old."""
    vltava("topics", "create", topic, *flags("--config", COMPACTED))
    settings = {"enable.idempotence": True, "batch.num.messages": 50, "compression.type": codec}
    producer = Producer({"bootstrap.servers": bootstrap, **settings})
    kept = {n: b"%060d" % n for n in range(4000) if 400 <= n % 1000 < 525}
    pairs = [(f"key-{n}" if n in kept else "hot", b"%060d" % n) for n in range(4000)] + [("hot", None)]
    assert send(producer, topic, pairs, age_seconds=3600) == list(range(len(pairs)))
    # The active segment is never compacted, and rolls with the first append after segment.ms.
    time.sleep(1.5)
    [last] = send(producer, topic, [("last", b"last")])
    return Log(topic, kept | {last: b"last"}, last + 1)


def transactional(bootstrap, topic, outcomes, configs=()):
    """One transaction for each outcome. An aborted one has more batches than fit into a small fetch."""
    vltava("topics", "create", topic, *flags("--config", configs))
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": topic, "batch.num.messages": 3})
    producer.init_transactions(60)
    records = {}
    end = 0
    for outcome in outcomes:
        values = [f"{outcome}-{end + n:060}".encode() for n in range(9 if outcome == "commit" else 150)]
        producer.begin_transaction()
        offsets = send(producer, topic, [(None, value) for value in values])
        if outcome == "commit":
            producer.commit_transaction(60)
            records.update(zip(offsets, values, strict=True))
        else:
            producer.abort_transaction(60)
        end = offsets[-1] + 2
    wait_until(f"the last marker of {topic}", lambda: partition(topic)["high_watermark"] == end)
    return Log(topic, records, end, has_transactions=True)


def restored(backup, log, topic, *options):
    vltava("backup", "restore", "--from", backup, "--topic", log.topic, "--as", topic, *options)
    return replace(log, topic=topic, has_transactions=False)


def restored_without_last(backup, log, topic):
    """Of a compacted log, so it ends in the empty batches of the cleaner."""
    restored(backup, log, topic, "--until", "-30m")
    return Log(topic, dict(sorted(log.records.items())[:-1]), partition(topic)["high_watermark"])


def trimmed(log, start):
    vltava("topics", "delete-records", log.topic, "--partition", 0, "--before-offset", start)
    return replace(log, records={offset: value for offset, value in log.records.items() if offset >= start})


def wait_compacted(log):
    def is_compacted():
        return len(vltava("consume", log.topic, "--from-beginning", "--to-end").splitlines()) == len(log.records)

    wait_until(f"the compaction of {log.topic}", is_compacted)


def wait_tiered(log):
    def is_remote():
        return (partition(log.topic).get("remote") or {}).get("local_log_start_offset") == log.end

    wait_until(f"the upload of {log.topic}", is_remote)


def create_all(bootstrap, backup):
    cleaned = [compacted(bootstrap, "compacted", "none"), compacted(bootstrap, "compacted-gzip", "gzip")]
    mixed = ["abort", "commit", "abort", "commit", "abort"]
    aborted = transactional(bootstrap, "aborted", mixed)
    all_aborted = transactional(bootstrap, "all-aborted", ["abort"])
    tiered = [transactional(bootstrap, "tiered", mixed, TIERED)]
    for log in cleaned:
        wait_compacted(log)
    vltava("backup", "create", "--to", backup)
    tiered.append(restored(backup, aborted, "restored-tiered", *flags("--config", TIERED)))
    copies = [
        restored(backup, aborted, "restored"),
        restored(backup, all_aborted, "restored-all-aborted"),
        restored_without_last(backup, cleaned[1], "restored-compacted"),
        trimmed(restored(backup, aborted, "trimmed-in-batch"), min(aborted.records) + 1),
        trimmed(restored(backup, aborted, "trimmed-in-gap"), min(aborted.records) + 20),
    ]
    for log in tiered:
        wait_tiered(log)
    return [*cleaned, aborted, all_aborted, *tiered, *copies]
