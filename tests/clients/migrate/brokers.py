"""Runs Apache Kafka with TLS, SCRAM and an authorizer. The tests' own clients use a plaintext listener."""

import subprocess
from contextlib import ExitStack

from confluent_kafka import KafkaException
from confluent_kafka import admin as api
from programs import PATIENCE, PORT, TARGET, Program, equal, soon

LATEST = "4.4.0"
PASSWORD = "mirror-secret"
STORE_PASSWORD = "changeit"
PLAINTEXT = f"127.0.0.1:{PORT}"
SECURED = f"127.0.0.1:{PORT + 1}"
QUORUM_PORT = PORT + 4
AUTHORIZERS = {"2.0.1": "kafka.security.auth.SimpleAclAuthorizer", "2.8.2": "kafka.security.authorizer.AclAuthorizer"}


def results(futures):
    return [future.result() for future in futures.values()]


def create_stores(directory):
    """Converts the certificates of the Vltava cluster with the tools that Kafka's users have."""
    script = f"""
    openssl pkcs12 -export -in secured/node-127.0.0.1.pem -out broker.p12 -passout pass:{STORE_PASSWORD}
    keytool -importcert -noprompt -file secured/ca.pem -keystore truststore.jks -storetype JKS \
        -storepass {STORE_PASSWORD}
    """
    subprocess.run(["sh", "-ec", script], cwd=directory, check=True, capture_output=True)


class Kafka(ExitStack):
    def __init__(self, directory, version, size=1):
        super().__init__()
        self.directory = directory
        self.version = version
        self.size = size
        self.jars = TARGET / ("java" if version == LATEST else "migrate") / version / "jars"
        self.launcher = "java" if version == LATEST else str(TARGET.parents[1] / "tests/clients/old-java")
        self.has_zookeeper = version.startswith("2.")
        self.brokers = []

    def start(self):
        self.directory.mkdir()
        if self.has_zookeeper:
            config = self.directory / "zookeeper.properties"
            config.write_text(f"clientPortAddress=127.0.0.1\nclientPort={QUORUM_PORT}\ndataDir={self.directory}\n")
            self.java("zookeeper", "org.apache.zookeeper.server.ZooKeeperServerMain", config)
        for index in range(self.size):
            config = self.directory / f"{index}.properties"
            config.write_text(self.config(index))
            if not self.has_zookeeper:
                cluster_id = self.directory.name.ljust(22, "A")
                user = ["--add-scram", f"SCRAM-SHA-512=[name=mirror,password={PASSWORD}]"] if index == 0 else []
                self.tool("kafka.tools.StorageTool", "format", "--cluster-id", cluster_id, "--config", config, *user)
            self.brokers.append(self.java(f"broker-{index}", "kafka.Kafka", config))
        self.admin = api.AdminClient({"bootstrap.servers": PLAINTEXT, "log_level": 0})
        self.callback(delattr, self, "admin")
        self.wait_until_healthy()
        if self.has_zookeeper:
            user = ["--entity-type", "users", "--entity-name", "mirror"]
            change = ["--alter", "--add-config", f"SCRAM-SHA-512=[password={PASSWORD}]"]
            self.tool("kafka.admin.ConfigCommand", "--zookeeper", f"127.0.0.1:{QUORUM_PORT}", *user, *change)

    def java(self, name, *arguments):
        options = ("-Dzookeeper.admin.enableServer=false", "--add-opens=java.base/sun.nio.ch=ALL-UNNAMED")
        log = self.directory / f"{name}.log"
        return self.enter_context(Program.java(log, self.jars, *arguments, options=options, java=self.launcher))

    def tool(self, *arguments):
        equal(f"exit status of {arguments[0]}", self.java("tools", *arguments).process.wait(3 * PATIENCE), 0)

    def wait_until_healthy(self):
        def is_healthy():
            for broker in self.brokers:
                broker.running()
            try:
                metadata = self.admin.list_topics(timeout=2)
            except KafkaException:
                return False
            partitions = [each for topic in metadata.topics.values() for each in topic.partitions.values()]
            is_in_sync = all(each.leader >= 0 and len(each.isrs) == self.size for each in partitions)
            return len(metadata.brokers) == self.size and is_in_sync

        soon(f"Kafka {self.version} is healthy", is_healthy, seconds=3 * PATIENCE)

    def create(self, topic, partitions=1, configs=None):
        results(self.admin.create_topics([api.NewTopic(topic, partitions, self.size, config=configs or {})]))
        soon(f"topic {topic}", lambda: topic in self.admin.list_topics(timeout=PATIENCE).topics)

    def allow(self, resource, name, *operations):
        binding = [resource, name, "LITERAL", "User:mirror", "*"]
        results(self.admin.create_acls([api.AclBinding(*binding, operation, "ALLOW") for operation in operations]))

    def config(self, index):
        listeners = f"PLAINTEXT://127.0.0.1:{PORT + 2 * index},SASL_SSL://127.0.0.1:{PORT + 2 * index + 1}"
        if self.has_zookeeper:
            quorum = f"""
                broker.id={index}
                listeners={listeners}
                zookeeper.connect=127.0.0.1:{QUORUM_PORT}
                zookeeper.connection.timeout.ms=60000
                zookeeper.session.timeout.ms=30000
                authorizer.class.name={AUTHORIZERS[self.version]}"""
        else:
            controller = f",CONTROLLER://127.0.0.1:{QUORUM_PORT}" if index == 0 else ""
            quorum = f"""
                node.id={index}
                process.roles=broker{",controller" if controller else ""}
                listeners={listeners}{controller}
                listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,CONTROLLER:PLAINTEXT
                controller.listener.names=CONTROLLER
                controller.quorum.voters=0@127.0.0.1:{QUORUM_PORT}
                authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"""
        return f"""{quorum}
            advertised.listeners={listeners}
            log.dirs={self.directory}/data-{index}
            super.users=User:ANONYMOUS
            ssl.keystore.type=PKCS12
            ssl.keystore.location={self.directory.parent}/broker.p12
            ssl.keystore.password={STORE_PASSWORD}
            sasl.enabled.mechanisms=SCRAM-SHA-512
            listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config=\
                org.apache.kafka.common.security.scram.ScramLoginModule required;
            connections.max.reauth.ms=15000
            offsets.topic.num.partitions=2
            offsets.topic.replication.factor={self.size}
            transaction.state.log.num.partitions=2
            transaction.state.log.replication.factor={self.size}
            transaction.state.log.min.isr=1
            default.replication.factor={self.size}
            group.initial.rebalance.delay.ms=0
            log.cleaner.backoff.ms=500
            log.cleaner.dedupe.buffer.size=4000000
        """
