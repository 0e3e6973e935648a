"""Every serializer and the command line read what each of them writes, with and without authentication.

Each language has a program `serde URL USER_INFO DESCRIPTORS`, which turns a JSON array of jobs into an array of
results. A job has a `format` and a `topic`, and either `bytes` in base64 to deserialize, or a `record` to serialize:
with the subject's `latest` version, or else with a schema that the serializer registers. Each job gets a new client,
so that no cache hides the registry.
"""

import json
import os
import subprocess
import sys
import tempfile
from base64 import b64decode, b64encode
from contextlib import contextmanager
from pathlib import Path

from confluent_kafka import Producer
from programs import PATIENCE, TARGET, equal, suite

HERE = Path(__file__).resolve().parent
BINARY = os.environ["VLTAVA_BIN"]
LANGUAGES = {
    "python": [sys.executable, HERE / "serde.py"],
    "go": [TARGET / "serializers/serde"],
    "javascript": ["node", HERE / "serde.js"],
}
FILES = {"avro": "order.avsc", "json": "order.json", "protobuf": "shop/order.proto"}
RECORD = {"id": 7, "items": ["boots", "čaj"], "address": {"city": "Plzeň"}}
SECURITY = """
listener.security.protocol.map = ["SCHEMA_REGISTRY:SASL_PLAINTEXT"]
sasl.enabled.mechanisms = "PLAIN"
authorizer.class.name = "StandardAuthorizer"
super.users = "User:ANONYMOUS"
"""


class ProgramError(Exception):
    pass


def run(command, text):
    done = subprocess.run(command, input=text.encode(), capture_output=True, timeout=2 * PATIENCE)
    if done.returncode:
        raise ProgramError(done.stderr.decode())
    return done.stdout


def cluster(*arguments):
    return run([os.environ["VLTAVA_CLUSTER_BIN"], *arguments], "").decode().strip()


def vltava(*arguments, text=""):
    return run([BINARY, "--server", cluster("address", "GRPC", "1"), *arguments], text)


def serde(language, user_info, jobs):
    url = "http://" + cluster("address", "SCHEMA_REGISTRY", "1")
    return json.loads(run([*LANGUAGES[language], url, user_info, TARGET / "serializers/order.pb"], json.dumps(jobs)))


@contextmanager
def node(settings):
    with tempfile.TemporaryDirectory(prefix="vltava-") as directory:
        os.environ["VLTAVA_CLUSTER_DIR"] = directory
        cluster("up")
        try:
            cluster("configure", "1", "--listeners", "KAFKA,SCHEMA_REGISTRY", "--properties", settings)
            cluster("start", "1")
            vltava("cluster", "health", "--wait", "--brokers", "1", "--timeout", f"{PATIENCE}s")
            yield
        finally:
            # This fails, with the node's log, if the node has crashed.
            cluster("kill", "1")
            cluster("down")


def topics(owner):
    """The topics whose schemas this language, or the command line, registers."""
    return [{"format": name, "topic": f"shop-{owner}-{name}"} for name in FILES]


def write(language, user_info):
    jobs = [job | {"record": RECORD, "latest": owner == "cli"} for owner in (language, "cli") for job in topics(owner)]
    producer = Producer({"bootstrap.servers": cluster("address", "KAFKA", "1")})
    errors = []
    for job, value in zip(jobs, serde(language, user_info, jobs), strict=True):
        producer.produce(job["topic"], b64decode(value), on_delivery=lambda error, _: errors.append(error))
    producer.flush(PATIENCE)
    equal(f"delivery errors of {language}", errors, [None] * len(jobs))


def consume(topic, value_format):
    return vltava("consume", topic, "--from-beginning", "--to-end", "--value-format", value_format).splitlines()


def round_trip(user_info):
    every_topic = [job for owner in [*LANGUAGES, "cli"] for job in topics(owner)]
    for job in every_topic:
        flags = ["--replication-factor", "1", "--config", "confluent.value.schema.validation=true"]
        vltava("topics", "create", job["topic"], *flags)
    for job in topics("cli"):
        vltava("schemas", "register", f"{job['topic']}-value", HERE / "schemas" / FILES[job["format"]])
    for language in LANGUAGES:
        write(language, user_info)
    reads = []
    for job in every_topic:
        message = ["--value-message", "shop.Order"] if job["format"] == "protobuf" else []
        vltava("produce", job["topic"], "--value-format", "registry", *message, text=json.dumps(RECORD))
        for line in consume(job["topic"], "registry"):
            fields = {name: value for name, value in json.loads(line).items() if value is not None}
            equal(f"{job['topic']}, decoded by the command line", fields, RECORD)
        values = [bytes.fromhex(line.decode()) for line in consume(job["topic"], "hex")]
        reads += [job | {"bytes": b64encode(value).decode()} for value in values]
    equal("records", len(reads), len(every_topic) + 2 * len(FILES) * len(LANGUAGES))
    for language in LANGUAGES:
        for job, record in zip(reads, serde(language, user_info, reads), strict=True):
            equal(f"{job['topic']}, read by {language}", record, RECORD)
    for subject in json.loads(vltava("schemas", "list", "--output", "json"))["schemas"]:
        equal(f"versions of {subject['subject']}", subject["version"], 1)


def assert_refused(language, user_info, topic, status):
    try:
        serde(language, user_info, [{"format": "avro", "topic": topic, "record": RECORD, "latest": False}])
    except ProgramError as error:
        assert status in str(error), error
    else:
        raise AssertionError(f"{language} registered a schema for {topic} as {user_info!r}")


def without_authentication():
    with node(""):
        round_trip("")


def with_authentication():
    with node(SECURITY):
        vltava("users", "create", "alice", text="Moldau-430")
        # The prefix also covers the subject of the import shop/address.proto.
        vltava("acls", "add", "--allow", "alice", "--operation", "Write", "--topic", "shop", "--prefixed")
        round_trip("alice:Moldau-430")
        for language in LANGUAGES:
            assert_refused(language, "alice:Moldau-430", "payroll", "403")
            assert_refused(language, "", "shop-new", "401")


suite(
    "serializers",
    ", ".join(LANGUAGES),
    {"without authentication": without_authentication, "with authentication and ACLs": with_authentication},
)
