"""The checks of the image for Kafka's compose files. `run` starts this program in its own namespaces."""

import os
import re
import subprocess
import sys
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import compose
from clients import broker_ids, host_kcat, open_ports, properties, read, round_trip, sasl, wait_for_brokers
from containers import Container, Host, Mount, Network, Spec, capture, output, wait_until

SETUPS = Path(__file__).parent / "setups"
CLUSTER_ID = "q1Sh-9_ISia_zwGINzRvyQ"
READY = "Transitioning from RECOVERY to RUNNING"
SCRAM_MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule"
CHECKS: dict[str, Callable[[Network], None]] = {}


def check(function: Callable[[Network], None]) -> None:
    CHECKS[function.__name__.replace("_", "-")] = function


def services(name: str) -> dict[str, compose.Service]:
    return compose.read_services(SETUPS / f"{name}.yaml")


def up(network: Network, name: str) -> dict[str, Container]:
    """Starts a setup, and waits for its brokers and its init job."""
    setup = services(name)
    compose.up(network, setup)
    for service in setup:
        if service == "init":
            assert network.containers[service].wait() == 0
        else:
            network.containers[service].wait_for_log(READY)
    return network.containers


def assert_refused(container: Container, *names: str) -> None:
    assert container.wait() != 0
    assert all(name in container.log() for name in names), f"the error does not name all of {names}"


@check
def apache_single(network: Network) -> None:
    kafka = up(network, "apache-single")["kafka"]
    assert broker_ids(host_kcat, "-b", "localhost:9092") == [7]
    values = round_trip(host_kcat, "orders", "-b", "localhost:9092")
    assert read(network.kcat, "orders", "-b", "kafka:19092") == values
    assert "orders" in output(kafka.shell("vltava --bootstrap-server localhost:9092 topics list"))
    # This shows that the probes of the secured setups recognise an open port of Kafka, gRPC and the controller.
    assert open_ports(kafka) >= {9092, 19092, 7092, 9093}
    assert kafka.stop() == 0
    network.remove_containers()
    assert "Created topic" not in up(network, "apache-single")["init"].log()
    assert read(host_kcat, "orders", "-b", "localhost:9092") == values


@check
def apache_without_variables(network: Network) -> None:
    network.start(Spec("kafka", ports={9092: 9092})).wait_for_log(READY)
    round_trip(host_kcat, "orders", "-b", "localhost:9092")


@check
def apache_cluster(network: Network) -> None:
    containers = up(network, "apache-cluster")
    wait_for_brokers([1, 2, 3], host_kcat, "-b", "localhost:9002")
    values = round_trip(host_kcat, "orders", "-b", "localhost:9001")
    assert any((containers["two"].root / "tmp/kafka-logs").iterdir())
    assert containers["one"].stop() == 0
    assert read(network.kcat, "orders", "-b", "three:19092") == values


@check
def apache_tls(network: Network) -> None:
    secrets = network.directory / "secrets"
    secrets.mkdir()
    script = """
        cd "$0"
        new() { openssl req -x509 -newkey rsa:2048 -noenc -keyout "$1.key" -out "$1.crt" -subj "/CN=$1" "${@:2}"; }
        new ca
        for name in broker client; do
            new $name -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:localhost
            openssl pkcs12 -export -in $name.crt -inkey $name.key -passout pass:store-secret -out $name.keystore.jks
        done
        keytool -importcert -noprompt -file ca.crt -storetype JKS -storepass store-secret \
            -keystore broker.truststore.jks
        echo store-secret > password
        printf '%s\n' security.protocol=SSL ssl.keystore.{location=client.keystore.jks,password=store-secret} \
            ssl.truststore.location=broker.truststore.jks > client.properties
        chmod a+r *
    """
    output(capture(["bash", "-ec", script, str(secrets)]))
    os.environ["SECRETS"] = str(secrets)
    kafka = up(network, "apache-tls")["kafka"]
    files = {"ca": "ca.crt", "certificate": "client.crt", "key": "client.key"}
    tls = properties({f"ssl.{kind}.location": str(secrets / file) for kind, file in files.items()})
    round_trip(host_kcat, "orders", "-b", "localhost:9093", "-Xsecurity.protocol=SSL", *tls)
    authority = (secrets / "ca.crt").read_text()
    assert open_ports(kafka, authority) == set()

    # This shows that the probes also recognise an open port with TLS.
    network.remove_containers()
    setup = services("apache-tls")
    setup["kafka"]["environment"]["KAFKA_SSL_CLIENT_AUTH"] = "none"
    compose.up(network, setup)
    assert open_ports(network.containers["kafka"], authority) >= {9093, 19093, 7092}


@check
def confluent_single(network: Network) -> None:
    up(network, "confluent-single")
    round_trip(host_kcat, "orders", "-b", "localhost:9092")
    assert read(network.kcat, "seeds", "-b", "kafka:29092") == ["first", "second"]


@check
def confluent_cluster(network: Network) -> None:
    one = up(network, "confluent-cluster")["one"]
    client = ["-b", "localhost:9003", *sasl("shop", "shop-secret")]
    wait_for_brokers([1, 2, 3], host_kcat, *client)
    round_trip(host_kcat, "orders", *client)
    assert broker_ids(host_kcat, "-b", "localhost:9003", *sasl("shop", "wrong")) == []
    assert 9092 not in open_ports(one)


@check
def confluent_sasl(network: Network) -> None:
    kafka = up(network, "confluent-sasl")["kafka"]
    round_trip(host_kcat, "orders", "-b", "localhost:9092", *sasl("shop", "shop-secret"))
    assert open_ports(kafka) == set()
    wrong = "sed s/shop-secret/wrong/ /etc/kafka/secrets/client.properties > /tmp/wrong"
    result = kafka.shell(f"{wrong}; kafka-topics --bootstrap-server kafka:29092 --command-config /tmp/wrong --list")
    assert result.returncode == 1 and "authentication at broker kafka:29092 failed" in result.stderr, result.stderr


@check
def bitnami_single(network: Network) -> None:
    kafka = up(network, "bitnami-single")["kafka"]
    values = round_trip(host_kcat, "orders", "-b", "localhost:9094", *sasl("shop", "shop-secret"))
    assert broker_ids(host_kcat, "-b", "localhost:9094", *sasl("user", "bitnami")) == []
    assert open_ports(kafka) == set()
    network.remove_containers()
    up(network, "bitnami-single")
    assert read(host_kcat, "orders", "-b", "localhost:9094", *sasl("audit", "audit-secret", "SCRAM-SHA-512")) == values


@check
def bitnami_cluster(network: Network) -> None:
    up(network, "bitnami-cluster")
    wait_for_brokers([0, 1, 2], network.kcat, "-b", "zero:9092")
    values = round_trip(network.kcat, "orders", "-b", "zero:9092")
    # `compose down` stops all nodes at once.
    brokers = [network.containers[name] for name in ("zero", "one", "two")]
    with ThreadPoolExecutor() as pool:
        assert list(pool.map(Container.stop, brokers)) == [0, 0, 0]
    network.remove_containers()
    up(network, "bitnami-cluster")
    assert read(network.kcat, "orders", "-b", "two:9092") == values


@check
def mounted_files(network: Network) -> None:
    config = network.directory / "server.properties"
    config.write_text(
        "node.id=5\nprocess.roles=broker,controller\ncontroller.quorum.voters=5@localhost:9093\n"
        "controller.listener.names=CONTROLLER\nlisteners=PLAINTEXT://:9092,CONTROLLER://localhost:9093\n"
        "advertised.listeners=PLAINTEXT://localhost:9092\nlog.dirs=/var/lib/kafka/data\n"
    )
    script = network.directory / "topics.sh"
    script.write_text("kafka-topics.sh --bootstrap-server localhost:9092 --create --topic from-script &\n")
    for target in ("/mnt/shared/config/server.properties", "/bitnami/kafka/config/server.properties"):
        mounts = [Mount(config, target), Mount(script, "/docker-entrypoint-initdb.d/topics.sh")]
        network.start(Spec("kafka", mounts=mounts, ports={9092: 9092})).wait_for_log("Created topic from-script.")
        assert broker_ids(host_kcat, "-b", "localhost:9092") == [5]
        network.remove_containers()


@check
def paths_that_no_variable_names(network: Network) -> None:
    volume = network.directory / "volume"
    volume.mkdir()
    volume.chmod(0o777)
    jaas = network.directory / "jaas.conf"
    jaas.write_text('KafkaServer { PlainLoginModule required user_shop="shop-secret"; };')
    environment = {
        "KAFKA_CFG_LISTENERS": "PLAINTEXT://:9092,CLIENT://:9094",
        "KAFKA_CFG_ADVERTISED_LISTENERS": "PLAINTEXT://kafka:9092,CLIENT://localhost:9094",
        "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP": "PLAINTEXT:PLAINTEXT,CLIENT:SASL_PLAINTEXT",
    }
    mounts = [Mount(volume, "/tmp/kafka-logs"), Mount(jaas, "/bitnami/kafka/config/kafka_jaas.conf")]
    network.start(Spec("kafka", environment, mounts=mounts, ports={9094: 9094})).wait_for_log(READY)
    assert (volume / "vltava.meta").exists()
    assert broker_ids(host_kcat, "-b", "localhost:9094", *sasl("shop", "shop-secret")) == [1]
    assert broker_ids(host_kcat, "-b", "localhost:9094", *sasl("user", "bitnami")) == []


@check
def supplied_listeners_bind_no_wider(network: Network) -> None:
    setup = services("confluent-sasl")
    setup["kafka"]["environment"] |= {
        "KAFKA_LISTENERS": "INTERNAL://127.0.0.1:29092,EXTERNAL://0.0.0.0:9092",
        "KAFKA_ADVERTISED_LISTENERS": "INTERNAL://127.0.0.1:29092,EXTERNAL://localhost:9092",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "INTERNAL:PLAINTEXT,EXTERNAL:SASL_PLAINTEXT",
    }
    compose.up(network, {"kafka": setup["kafka"]})
    kafka = network.containers["kafka"]
    kafka.wait_for_log(READY)
    assert {port for port, host in kafka.listening().items() if host != "127.0.0.1"} == {9092}
    assert 9092 not in open_ports(kafka)


@check
def several_zookeeper_brokers_need_voters(network: Network) -> None:
    def start(number: int, **more: str) -> Container:
        environment = {
            "KAFKA_BROKER_ID": str(number),
            "KAFKA_ZOOKEEPER_CONNECT": "zookeeper:2181",
            "KAFKA_ADVERTISED_LISTENERS": f"PLAINTEXT://kafka{number}:9092",
        }
        return network.start(Spec(f"kafka{number}", environment | more))

    assert_refused(start(1), "KAFKA_CONTROLLER_QUORUM_VOTERS")
    network.remove_containers()
    voters = "1@kafka1:7093,2@kafka2:7093,3@kafka3:7093"
    for broker in [start(number, KAFKA_CONTROLLER_QUORUM_VOTERS=voters) for number in (1, 2, 3)]:
        broker.wait_for_log(READY)
    wait_for_brokers([1, 2, 3], network.kcat, "-b", "kafka1:9092")
    round_trip(network.kcat, "orders", "-b", "kafka1:9092")


@check
def several_nodes_with_sasl_between_them_are_refused(network: Network) -> None:
    one = services("confluent-cluster")["one"]
    one["environment"]["KAFKA_INTER_BROKER_LISTENER_NAME"] = "CLIENTS"
    assert_refused(network.start(compose.to_spec(network, "one", one)), "vltava security init")


@check
def tools(network: Network) -> None:
    kafka = up(network, "apache-single")["kafka"]

    def tool(name: str, arguments: str, stdin: str = "") -> str:
        return output(kafka.shell(f"{name} --bootstrap-server kafka:19092 {arguments}", stdin))

    def failure(name: str, arguments: str, stdin: str = "") -> str:
        result = kafka.shell(f"{name} --bootstrap-server kafka:19092 {arguments}", stdin)
        assert result.returncode == 1, result
        return result.stderr

    for directory in ("/usr/bin", "/bin", "/opt/kafka/bin", "/opt/bitnami/kafka/bin"):
        for suffix in ("", ".sh"):
            assert tool(f"{directory}/kafka-topics{suffix}", "--list --exclude-internal") == "orders\npayments\n"
    assert tool("kafka-cluster cluster-id", "") == f"Cluster ID: {CLUSTER_ID}\n"
    assert tool("kafka-broker-api-versions", "").startswith("kafka:19092 (id: 7 rack: null) -> (\n\tProduce(0): ")
    assert "1 of 2 brokers" in failure("cub kafka-ready", "2 2")

    assert tool("kafka-topics", "--create --topic t --config cleanup.policy=compact") == "Created topic t.\n"
    assert "Topic 't' already exists." in failure("kafka-topics", "--create --topic t")
    assert "no.such.config" in failure("kafka-topics", "--create --topic u --config no.such.config=1")
    assert "INVALID_REPLICATION_FACTOR" in failure("kafka-topics", "--create --topic u --replication-factor 2")
    tool("kafka-topics", "--alter --topic t --partitions 2")
    heading, *partitions = tool("kafka-topics", "--describe --topic t").splitlines()
    assert heading.endswith("\tPartitionCount: 2\tReplicationFactor: 1\tConfigs: cleanup.policy=compact"), heading
    assert partitions == [f"\tTopic: t\tPartition: {index}\tLeader: 7\tReplicas: 7\tIsr: 7" for index in (0, 1)]
    assert "INVALID_RECORD" in failure("kafka-console-producer", "--topic t", "a record without a key\n")
    tool("kafka-topics", "--delete --topic t")
    assert "does not exist" in failure("kafka-topics", "--describe --topic t")
    assert tool("kafka-topics", "--delete --topic t --if-exists") == ""
    assert "'--at-min-isr-partitions'" in failure("kafka-topics", "--describe --at-min-isr-partitions")
    assert "vltava configs" in failure("kafka-configs", "--describe")
    assert "--feature" in kafka.shell("kafka-storage format -t -x --feature=kraft.version=1").stderr
    two = " ".join(f"-S 'SCRAM-SHA-{bits}=[name=a,password={bits}]'" for bits in (256, 512))
    assert "second password" in kafka.shell(f"kafka-storage format {two}").stderr

    # More than one batch and one fetch for each partition, with keys where Java's partitioner puts them.
    lines = [f"key{number}:{number:0500}" for number in range(10_000)]
    text = "\n".join(lines)
    tool("kafka-console-producer", "--topic orders --property parse.key=true --property key.separator=:", text)
    output(
        network.kcat("-b", "kafka:19092", "-P", "-t", "payments", "-K:", "-zzstd", "-Xpartitioner=murmur2", stdin=text)
    )
    consume = "--from-beginning --max-messages 10000 --property print.key=true --property key.separator=:"
    assert sorted(tool("kafka-console-consumer", f"--topic orders {consume}").splitlines()) == sorted(lines)
    by_partition = [
        sorted(
            tool("kafka-console-consumer", f"--topic {topic} {consume} --property print.partition=true").splitlines()
        )
        for topic in ("orders", "payments")
    ]
    assert by_partition[0] == by_partition[1]
    assert tool("kafka-console-consumer", "--topic orders --timeout-ms 2000") == ""

    transactional = ["-b", "localhost:9092", "-P", "-t", "transfers", "-Xtransactional.id=transfers"]
    with subprocess.Popen(["kcat", "-q", *transactional], stdin=subprocess.PIPE) as crashing:
        # kcat reads its input in blocks.
        crashing.stdin.write(b"aborted\n" * 2000)
        crashing.stdin.flush()
        first = "--topic transfers --from-beginning --max-messages 1"
        try:
            assert tool("kafka-console-consumer", first) == "aborted\n"
        finally:
            crashing.kill()
    output(host_kcat(*transactional, stdin="committed\n"))
    assert tool("kafka-console-consumer", f"{first} --isolation-level read_committed") == "committed\n"

    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(tool, "kafka-console-consumer", "--topic later --max-messages 1")
        wait_until(lambda: tool("kafka-console-producer", "--topic later", "new\n") or waiting.done(), "it is read")
        assert waiting.result() == "new\n"
    result = kafka.shell("kafka-console-consumer --bootstrap-server localhost:1 --topic t --timeout-ms 500")
    assert result.returncode == 1 and "unreachable" in result.stderr, result


def start_as_testcontainers(
    network: Network, environment: dict[str, str], script: str, ready: str, *client: str
) -> None:
    """The library starts a shell, learns the published port, and copies in a script that starts the broker."""
    environment = {
        "KAFKA_LISTENERS": "PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
        "KAFKA_INTER_BROKER_LISTENER_NAME": "BROKER",
        "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1",
        "KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS": "1",
        "KAFKA_LOG_FLUSH_INTERVAL_MESSAGES": str(2**63 - 1),
        "KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS": "0",
        **environment,
    }
    command = ["sh", "-c", "until [ -f /tmp/start.sh ]; do sleep 0.1; done; /tmp/start.sh"]
    kafka = network.start(Spec("kafka", environment, command, ports={32768: 9093}))
    advertised = "PLAINTEXT://localhost:32768,BROKER://$(hostname -i):9092"
    kafka.copy_in("/tmp/start.sh", f"#!/bin/bash\nexport KAFKA_ADVERTISED_LISTENERS={advertised}\n{script}\n")
    wait_until(lambda: kafka.assert_running() and re.search(ready, kafka.log()), f"the log matches {ready}")
    # A test connects as soon as it sees the line.
    output(kafka.execute("nc", "-z", "localhost", "9093"))
    round_trip(host_kcat, "orders", "-b", "localhost:32768", *client)
    network.remove_containers()


@check
def testcontainers(network: Network) -> None:
    kraft = {
        "KAFKA_LISTENERS": "CONTROLLER://0.0.0.0:9094,PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092",
        "KAFKA_NODE_ID": "1",
        "KAFKA_PROCESS_ROLES": "broker,controller",
        "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
        "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@localhost:9094",
    }
    # Java's two classes, and Node.js.
    start_as_testcontainers(network, kraft | {"CLUSTER_ID": CLUSTER_ID}, "/etc/kafka/docker/run", READY)
    start_as_testcontainers(network, kraft | {"CLUSTER_ID": CLUSTER_ID}, "/etc/confluent/docker/run", READY)
    # Go and Python edit the image's scripts, and call them one by one.
    steps = "cd /etc/confluent/docker; . ./bash-config; ./configure; ./launch"
    edits = """
        set -e
        sed -i /ZOOKEEPER/d /etc/confluent/docker/configure
        echo 'kafka-storage format --ignore-formatted -t "$(kafka-storage random-uuid)" \
            -c /etc/kafka/kafka.properties' >> /etc/confluent/docker/configure
        echo > /etc/confluent/docker/ensure
    """
    extras = {"KAFKA_BROKER_ID": "1", "KAFKA_REST_BOOTSTRAP_SERVERS": "PLAINTEXT://0.0.0.0:9093"}
    start_as_testcontainers(network, kraft | extras, edits + steps, "Kafka Server started")
    # Node.js adds a SCRAM user by formatting the storage.
    scram = {
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "BROKER:PLAINTEXT,PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "KAFKA_SASL_ENABLED_MECHANISMS": "SCRAM-SHA-512",
        "KAFKA_LISTENER_NAME_PLAINTEXT_SCRAM-SHA-512_SASL_JAAS_CONFIG": f"{SCRAM_MODULE} required;",
    }
    add_user = 'kafka-storage format -t x --add-scram "SCRAM-SHA-512=[name=shop,password=a:b=c]"'
    script = f"echo '{add_user}' >> /etc/confluent/docker/configure; /etc/confluent/docker/run"
    start_as_testcontainers(network, kraft | scram, script, READY, *sasl("shop", "a:b=c", "SCRAM-SHA-512"))
    # Python's default is a ZooKeeper in the same container.
    zookeeper = "zookeeper-server-start zookeeper.properties &\nexport KAFKA_ZOOKEEPER_CONNECT=localhost:2181\n"
    start_as_testcontainers(network, {"KAFKA_BROKER_ID": "1"}, zookeeper + steps, r"\[KafkaServer id=\d+\] started")


def main(names: list[str]) -> int:
    if not CHECKS.keys() >= set(names):
        print("usage: tests/kafka-image/run [CHECK...], of:", *CHECKS, file=sys.stderr)
        return 2
    host = Host()
    failed = []
    for name in names or CHECKS:
        start = time.monotonic()
        try:
            with Network(host) as network:
                CHECKS[name](network)
            print(f"{name}: passed in {time.monotonic() - start:.0f} s", flush=True)
        except Exception:
            print(f"{traceback.format_exc()}{name}: FAILED", flush=True)
            failed.append(name)
    print(f"{len(names or CHECKS) - len(failed)} passed, {len(failed)} failed", *failed)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
