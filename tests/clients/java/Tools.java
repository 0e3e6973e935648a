import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.tools.AclCommand;
import org.apache.kafka.tools.ClusterTool;
import org.apache.kafka.tools.ConfigCommand;
import org.apache.kafka.tools.ConsoleProducer;
import org.apache.kafka.tools.DeleteRecordsCommand;
import org.apache.kafka.tools.GetOffsetShell;
import org.apache.kafka.tools.GroupsCommand;
import org.apache.kafka.tools.LogDirsCommand;
import org.apache.kafka.tools.MetadataQuorumCommand;
import org.apache.kafka.tools.ProducerPerformance;
import org.apache.kafka.tools.TopicCommand;
import org.apache.kafka.tools.TransactionsCommand;
import org.apache.kafka.tools.consumer.ConsoleConsumer;
import org.apache.kafka.tools.consumer.group.ConsumerGroupCommand;

/**
 * Kafka's command line tools, and what they print beside Kafka. All run in one process, since starting one takes longer than
 * what they do. Arguments: the tools' version and the bootstrap servers.
 */
public final class Tools extends Suite {
    private Tools(String version, String bootstrap) {
        super("java", "kafka-tools " + version, bootstrap);
    }

    public static void main(String[] arguments) {
        Tools all = new Tools(arguments[0], arguments[1]);
        all.run("topics", all::topics);
        all.run("configs", all::configs);
        all.run("console producer", all::consoleProducer);
        all.run("console consumer", all::consoleConsumer);
        all.run("get-offsets", all::getOffsets);
        all.run("delete-records", all::deleteRecords);
        all.run("consumer-groups", all::consumerGroups);
        all.run("open transactions", all::transactions);
        all.run("acls", all::acls);
        all.run("users and quotas", all::usersAndQuotas);
        all.run("producer perf test", all::producerPerformance);
        all.run("broker-api-versions", all::brokerApiVersions);
        all.run("cluster", all::cluster);
        all.run("log-dirs", all::logDirs);
        all.run("metadata-quorum", all::metadataQuorum);
        all.result("features", "not applicable: Kafka's feature levels cannot be changed");
        all.end();
    }

    private void topics() throws Exception {
        shows(tool(TopicCommand::main, "", "--create", "--topic", "tools", "--partitions", "1", "--replication-factor", "3",
                "--config", "retention.ms=3600000"), "Created topic tools.");
        tool(TopicCommand::main, "", "--create", "--topic", "tools-short", "--partitions", "2");
        shows(tool(TopicCommand::main, "", "--list"), "tools\n", "tools-short\n");
        shows(tool(TopicCommand::main, "", "--describe", "--topic", "tools"),
                "PartitionCount: 1\tReplicationFactor: 3\tConfigs: ", "retention.ms=3600000", "Partition: 0\tLeader: ");
        tool(TopicCommand::main, "", "--alter", "--topic", "tools-short", "--partitions", "3");
        shows(tool(TopicCommand::main, "", "--describe", "--topic", "tools-short"), "PartitionCount: 3");
        tool(TopicCommand::main, "", "--delete", "--topic", "tools-short");
        String left = tool(TopicCommand::main, "", "--list");
        if (left.contains("tools-short")) {
            throw new AssertionError("listed after it was deleted: " + left);
        }
    }

    private void configs() throws Exception {
        String[] topic = {"--entity-type", "topics", "--entity-name", "tools"};
        shows(config(topic, "--alter", "--add-config", "max.message.bytes=2000000,min.insync.replicas=1"),
                "Completed updating config for topic tools.");
        shows(config(topic, "--describe"), "Dynamic configs for topic tools are:",
                "max.message.bytes=2000000 sensitive=false synonyms={DYNAMIC_TOPIC_CONFIG:max.message.bytes=2000000");
        config(topic, "--alter", "--delete-config", "max.message.bytes");
        String left = config(topic, "--describe");
        shows(left, "min.insync.replicas=1");
        if (left.contains("max.message.bytes")) {
            throw new AssertionError("shown after it was deleted: " + left);
        }
        shows(config(new String[] {"--entity-type", "brokers", "--entity-name", "1"}, "--describe", "--all"),
                "All configs for broker 1 are:", "min.insync.replicas=");
    }

    private String config(String[] entity, String... arguments) throws Exception {
        String[] all = new String[entity.length + arguments.length];
        System.arraycopy(entity, 0, all, 0, entity.length);
        System.arraycopy(arguments, 0, all, entity.length, arguments.length);
        return tool(ConfigCommand::main, "", all);
    }

    private void consoleProducer() throws Exception {
        tool(ConsoleProducer::main, "a:one\nb:two\nc:three\n", "--topic", "tools",
                "--reader-property", "parse.key=true", "--reader-property", "key.separator=:");
    }

    private void consoleConsumer() throws Exception {
        String read = tool(ConsoleConsumer::main, "", "--topic", "tools", "--partition", "0", "--offset", "earliest",
                "--max-messages", "3", "--timeout-ms", "30000", "--formatter-property", "print.key=true");
        shows(read, "a\tone\nb\ttwo\nc\tthree\n");
    }

    private void getOffsets() throws Exception {
        shows(tool(GetOffsetShell::main, "", "--topic", "tools"), "tools:0:3\n");
        shows(tool(GetOffsetShell::main, "", "--topic", "tools", "--time", "earliest"), "tools:0:0\n");
        shows(tool(GetOffsetShell::main, "", "--topic", "tools", "--time", "max-timestamp"), "tools:0:");
    }

    private void deleteRecords() throws Exception {
        Path file = Files.createTempFile("offsets", ".json");
        try {
            Files.writeString(file, "{\"partitions\": [{\"topic\": \"tools\", \"partition\": 0, \"offset\": 2}], \"version\": 1}");
            shows(tool(DeleteRecordsCommand::main, "", "--offset-json-file", file.toString()),
                    "partition: tools-0\tlow_watermark: 2");
        } finally {
            Files.delete(file);
        }
        shows(tool(GetOffsetShell::main, "", "--topic", "tools", "--time", "earliest"), "tools:0:2\n");
    }

    private void consumerGroups() throws Exception {
        consumerGroups("classic", "readers Classic consumer");
        consumerGroups("consumer", "readers Consumer consumer");
    }

    private void consumerGroups(String protocol, String listed) throws Exception {
        // The log has offset 2 alone.
        shows(groups("--reset-offsets", "--topic", "tools:0", "--to-earliest", "--execute"), "readers tools 0 2");
        shows(groups("--describe"), "readers tools 0 2 3 1 ");
        shows(groups("--reset-offsets", "--all-topics", "--shift-by", "1", "--execute"), "readers tools 0 3");
        shows(groups("--describe", "--state"), " Empty 0");
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "group.id", "readers", "client.id", "reader",
                "group.protocol", protocol);
        try (KafkaConsumer<byte[], byte[]> reader =
                new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            reader.subscribe(List.of("tools"));
            while (reader.assignment().isEmpty()) {
                reader.poll(Duration.ofMillis(100));
            }
            shows(groups("--describe"), "readers tools 0 3 3 0 ", " /127.0.0.1 reader");
            shows(groups("--describe", "--members", "--verbose"), " reader 1 ");
            shows(groups("--reset-offsets", "--all-topics", "--to-latest", "--execute"), "is inactive, but the current state is Stable");
            shows(tool(GroupsCommand::main, "", "--list").replaceAll("[ \\t]+", " "), listed);
        }
        shows(groups("--delete-offsets", "--topic", "tools"), "Request succeeded for deleting offsets");
        groups("--reset-offsets", "--topic", "tools", "--to-latest", "--execute");
        shows(groups("--delete"), "was successful");
        String left = tool(ConsumerGroupCommand::main, "", "--list");
        if (left.contains("readers")) {
            throw new AssertionError("listed after it was deleted: " + left);
        }
    }

    private String groups(String... arguments) throws Exception {
        String[] all = new String[arguments.length + 2];
        System.arraycopy(arguments, 0, all, 0, arguments.length);
        all[arguments.length] = "--group";
        all[arguments.length + 1] = "readers";
        return tool(ConsumerGroupCommand::main, "", all).replaceAll("[ \\t]+", " ");
    }

    private void transactions() throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "transactional.id", "tools-payments");
        try (KafkaProducer<byte[], byte[]> producer =
                new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            producer.initTransactions();
            producer.beginTransaction();
            producer.send(new ProducerRecord<>("tools", 0, null, new byte[1])).get();
            shows(transactions("list"), "tools-payments ", " Ongoing");
            shows(transactions("describe", "--transactional-id", "tools-payments"), " Ongoing ", " tools-0");
            producer.abortTransaction();
        }
    }

    private String transactions(String... arguments) throws Exception {
        return tool(TransactionsCommand::main, "", arguments).replaceAll("[ \\t]+", " ");
    }

    /** Nothing else is named like these topics: where there are no entries, everybody may do everything in this cluster. */
    private void acls() throws Exception {
        tool(AclCommand::main, "", "--add", "--allow-principal", "User:alice", "--operation", "Read", "--topic", "tools-acl");
        tool(AclCommand::main, "", "--add", "--allow-principal", "User:bob", "--producer", "--topic", "tools-a",
                "--resource-pattern-type", "prefixed");
        String[] list = {"--list", "--topic", "tools-acl", "--resource-pattern-type", "match"};
        shows(tool(AclCommand::main, "", list), "name=tools-acl, patternType=LITERAL",
                "(principal=User:alice, host=*, operation=READ, permissionType=ALLOW)",
                "name=tools-a, patternType=PREFIXED", "(principal=User:bob, host=*, operation=WRITE, permissionType=ALLOW)");
        tool(AclCommand::main, "", "--remove", "--force", "--topic", "tools-acl", "--resource-pattern-type", "match");
        String left = tool(AclCommand::main, "", list);
        if (left.contains("principal=")) {
            throw new AssertionError("listed after they were removed: " + left);
        }
    }

    private void usersAndQuotas() throws Exception {
        String[] user = {"--entity-type", "users", "--entity-name", "carol"};
        config(user, "--alter", "--add-config", "SCRAM-SHA-512=[iterations=8192,password=river]");
        config(user, "--alter", "--add-config", "producer_byte_rate=1000000");
        shows(config(user, "--describe"), "Quota configs for user-principal 'carol' are producer_byte_rate=1000000.0",
                "SCRAM credential configs for user-principal 'carol' are SCRAM-SHA-512=iterations=8192");
        config(user, "--alter", "--delete-config", "SCRAM-SHA-512");
        config(user, "--alter", "--delete-config", "producer_byte_rate");
        String[] address = {"--entity-type", "ips", "--entity-name", "127.0.0.9"};
        config(address, "--alter", "--add-config", "connection_creation_rate=20");
        shows(config(address, "--describe"), "Quota configs for ip '127.0.0.9' are connection_creation_rate=20.0");
        config(address, "--alter", "--delete-config", "connection_creation_rate");
        String left = config(new String[] {"--entity-type", "users"}, "--describe");
        if (left.contains("carol")) {
            throw new AssertionError("shown after it was deleted: " + left);
        }
    }

    private void producerPerformance() throws Exception {
        shows(tool(ProducerPerformance::main, "", "--topic", "tools", "--num-records", "1000", "--record-size", "100",
                "--throughput", "-1"), "1000 records sent, ");
    }

    /** The bootstrap servers that are in the cluster: the first one is not. */
    private List<String> brokers() {
        List<String> servers = List.of(bootstrap.split(","));
        return servers.subList(1, servers.size());
    }

    private void brokerApiVersions() throws Exception {
        String served = served();
        for (String server : brokers()) {
            shows(served, server + " (id: ");
        }
        shows(served, "Produce(0): 0 to 13 [usable: 13]", "ApiVersions(18): ");
    }

    private void cluster() throws Exception {
        // Here the command comes before the servers.
        shows(tool(servers -> ClusterTool.main("cluster-id", servers[0], servers[1]), ""), "Cluster ID: ");
        shows(tool(servers -> ClusterTool.main("list-endpoints", servers[0], servers[1]), ""),
                brokers().get(0).split(":")[1]);
    }

    private void logDirs() throws Exception {
        shows(tool(LogDirsCommand::main, "", "--describe", "--topic-list", "tools"),
                "Received log directory information from brokers ", "\"partition\":\"tools-0\"");
    }

    private void metadataQuorum() throws Exception {
        shows(tool(MetadataQuorumCommand::main, "", "describe", "--status"), "LeaderId: ", "CurrentVoters: ");
        shows(tool(MetadataQuorumCommand::main, "", "describe", "--replication"), "Leader", "LogEndOffset");
    }
}
