import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.AlterPartitionReassignmentsOptions;
import org.apache.kafka.clients.admin.Config;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.DescribeClusterOptions;
import org.apache.kafka.clients.admin.DescribeClusterResult;
import org.apache.kafka.clients.admin.DescribeConfigsOptions;
import org.apache.kafka.clients.admin.GroupListing;
import org.apache.kafka.clients.admin.ListConsumerGroupOffsetsSpec;
import org.apache.kafka.clients.admin.ListTopicsOptions;
import org.apache.kafka.clients.admin.LogDirDescription;
import org.apache.kafka.clients.admin.NewPartitionReassignment;
import org.apache.kafka.clients.admin.NewPartitions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.admin.ScramCredentialInfo;
import org.apache.kafka.clients.admin.ScramMechanism;
import org.apache.kafka.clients.admin.TopicDescription;
import org.apache.kafka.clients.admin.UserScramCredentialDeletion;
import org.apache.kafka.clients.admin.UserScramCredentialUpsertion;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.ElectionType;
import org.apache.kafka.common.KafkaFuture;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.TopicPartitionReplica;
import org.apache.kafka.common.acl.AccessControlEntry;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.acl.AclOperation;
import org.apache.kafka.common.acl.AclPermissionType;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.ElectionNotNeededException;
import org.apache.kafka.common.errors.InvalidReplicaAssignmentException;
import org.apache.kafka.common.errors.InvalidReplicationFactorException;
import org.apache.kafka.common.errors.LogDirNotFoundException;
import org.apache.kafka.common.errors.NoReassignmentInProgressException;
import org.apache.kafka.common.errors.UnknownTopicOrPartitionException;
import org.apache.kafka.common.quota.ClientQuotaAlteration;
import org.apache.kafka.common.quota.ClientQuotaEntity;
import org.apache.kafka.common.quota.ClientQuotaFilter;
import org.apache.kafka.common.resource.PatternType;
import org.apache.kafka.common.resource.ResourcePattern;
import org.apache.kafka.common.resource.ResourceType;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * What consoles and balancers ask of a cluster of four servers: each request is answered well, or brokers do not advertise it, by
 * which these programs know to leave it out. Arguments: the client's version and the bootstrap servers.
 */
public final class Consoles extends Suite {
    private static final int SECONDS = 30;
    private static final TopicPartition SHOWN = new TopicPartition("shown", 0);
    private static final ConfigResource TOPIC = new ConfigResource(ConfigResource.Type.TOPIC, "shown");

    private interface Question<T> {
        KafkaFuture<T> ask();
    }

    private final Admin admin;
    /** Requests that brokers do not advertise, and features that they refuse. */
    private final Set<String> missing = new TreeSet<>();

    private Consoles(String version, String bootstrap) {
        super("admin-tools", "admin client " + version, bootstrap);
        admin = Admin.create(Map.of("bootstrap.servers", bootstrap));
    }

    public static void main(String[] arguments) throws Exception {
        Consoles all = new Consoles(arguments[0], arguments[1]);
        all.prepare();
        all.console("the admin requests of Kafka UI", all::kafkaUi);
        all.console("the admin requests of AKHQ", all::akhq);
        all.console("the admin requests of Redpanda Console", all::redpandaConsole);
        all.console("the admin requests of kminion", all::kminion);
        all.console("the admin requests of Cruise Control", all::cruiseControl);
        all.admin.close();
        all.end();
    }

    private void console(String name, Scenario scenario) {
        missing.clear();
        run(name, () -> {
            scenario.run();
            if (!missing.isEmpty()) {
                remark("works without " + String.join(", ", missing) + ", which Vltava does not support");
            }
        });
    }

    /** The answer; null where brokers do not advertise the request. */
    private <T> T ask(String request, Question<T> question) throws Exception {
        if (!serves(request)) {
            missing.add(request);
            return null;
        }
        try {
            return question.ask().get(SECONDS, TimeUnit.SECONDS);
        } catch (ExecutionException e) {
            throw new AssertionError(request + ": " + e.getCause(), e);
        }
    }

    private <T> void refuses(Class<? extends Exception> expected, KafkaFuture<T> future) throws Exception {
        try {
            future.get(SECONDS, TimeUnit.SECONDS);
        } catch (ExecutionException e) {
            if (expected.isInstance(e.getCause())) {
                return;
            }
            throw new AssertionError("not " + expected.getSimpleName() + " but " + e.getCause(), e);
        }
        throw new AssertionError("no " + expected.getSimpleName());
    }

    private static void holds(boolean fact, String what) {
        if (!fact) {
            throw new AssertionError(what);
        }
    }

    /** Something to look at: a topic with records, and a group that has read some of them. */
    private void prepare() throws Exception {
        NewTopic topic = new NewTopic(SHOWN.topic(), Map.of(0, List.of(1, 2, 3)));
        admin.createTopics(List.of(topic)).all().get(SECONDS, TimeUnit.SECONDS);
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap);
        try (KafkaProducer<byte[], byte[]> producer =
                new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            for (int i = 0; i < 10; i++) {
                producer.send(new ProducerRecord<>(SHOWN.topic(), new byte[10])).get();
            }
        }
        admin.alterConsumerGroupOffsets("viewers", Map.of(SHOWN, new OffsetAndMetadata(4))).all().get(SECONDS, TimeUnit.SECONDS);
    }

    private Collection<Node> cluster() throws Exception {
        DescribeClusterResult cluster = admin.describeCluster(new DescribeClusterOptions().includeAuthorizedOperations(true));
        Collection<Node> nodes = ask("DescribeCluster", cluster::nodes);
        holds(nodes.size() == 4, "nodes: " + nodes);
        holds(ask("DescribeCluster", cluster::controller) != null, "no controller");
        holds(ask("DescribeCluster", cluster::authorizedOperations).contains(AclOperation.ALTER), "nobody may alter the cluster");
        return nodes;
    }

    private List<Integer> brokers() throws Exception {
        return cluster().stream().map(Node::id).collect(Collectors.toList());
    }

    private void topics() throws Exception {
        Set<String> names = ask("Metadata", () -> admin.listTopics(new ListTopicsOptions().listInternal(true)).names());
        Map<String, TopicDescription> topics = ask("DescribeTopicPartitions", () -> admin.describeTopics(names).allTopicNames());
        holds(topics.get(SHOWN.topic()).partitions().get(0).replicas().size() == 3, "topics: " + topics);
        long end = ask("ListOffsets", () -> admin.listOffsets(Map.of(SHOWN, OffsetSpec.latest())).all()).get(SHOWN).offset();
        holds(end == 10, "the log ends at " + end);
        Map<ConfigResource, Config> configs = ask("DescribeConfigs",
                () -> admin.describeConfigs(names.stream().map(name -> new ConfigResource(ConfigResource.Type.TOPIC, name)).toList(),
                        new DescribeConfigsOptions().includeSynonyms(true).includeDocumentation(true)).all());
        holds(configs.get(TOPIC).get("retention.ms").documentation() != null, "retention.ms has no text");
    }

    /** Redpanda's console shows no config whose type it does not know. */
    private void brokerConfigs() throws Exception {
        for (int broker : brokers()) {
            ConfigResource resource = new ConfigResource(ConfigResource.Type.BROKER, Integer.toString(broker));
            Config config = ask("DescribeConfigs", () -> admin.describeConfigs(List.of(resource)).all()).get(resource);
            for (ConfigEntry entry : config.entries()) {
                holds(entry.type() != ConfigEntry.ConfigType.UNKNOWN, entry.name() + " has no type");
            }
        }
    }

    private void groups() throws Exception {
        Collection<GroupListing> groups = ask("ListGroups", () -> admin.listGroups().all());
        holds(groups.stream().anyMatch(group -> group.groupId().equals("viewers")), "groups: " + groups);
        holds(ask("DescribeGroups", () -> admin.describeConsumerGroups(List.of("viewers")).all()).containsKey("viewers"),
                "the group is not described");
        Map<String, ListConsumerGroupOffsetsSpec> all = Map.of("viewers", new ListConsumerGroupOffsetsSpec());
        long offset = ask("OffsetFetch", () -> admin.listConsumerGroupOffsets(all).all()).get("viewers").get(SHOWN).offset();
        holds(offset == 4, "the group has read up to " + offset);
    }

    private void logDirs() throws Exception {
        List<Integer> brokers = brokers();
        Map<Integer, Map<String, LogDirDescription>> all = ask("DescribeLogDirs", () -> admin.describeLogDirs(brokers).allDescriptions());
        for (int broker : List.of(1, 2, 3)) {
            LogDirDescription directory = all.get(broker).values().iterator().next();
            holds(directory.replicaInfos().get(SHOWN).size() > 0, "broker " + broker + " has nothing of " + SHOWN);
            holds(directory.totalBytes().getAsLong() > 0 && !directory.isCordoned(), "broker " + broker + ": " + directory);
        }
    }

    private void acls() throws Exception {
        AclBinding binding = new AclBinding(new ResourcePattern(ResourceType.TOPIC, "unseen", PatternType.LITERAL),
                new AccessControlEntry("User:dora", "*", AclOperation.READ, AclPermissionType.ALLOW));
        ask("CreateAcls", () -> admin.createAcls(List.of(binding)).all());
        soonShows(() -> ask("DescribeAcls", () -> admin.describeAcls(AclBindingFilter.ANY).values()).toString(), binding.toString());
        ask("DeleteAcls", () -> admin.deleteAcls(List.of(binding.toFilter())).all());
    }

    private void quotas() throws Exception {
        ClientQuotaEntity dora = new ClientQuotaEntity(Map.of(ClientQuotaEntity.USER, "dora"));
        for (Double rate : new Double[] {5e6, null}) {
            ClientQuotaAlteration change =
                    new ClientQuotaAlteration(dora, List.of(new ClientQuotaAlteration.Op("consumer_byte_rate", rate)));
            ask("AlterClientQuotas", () -> admin.alterClientQuotas(List.of(change)).all());
            Question<Map<ClientQuotaEntity, Map<String, Double>>> all =
                    () -> admin.describeClientQuotas(ClientQuotaFilter.all()).entities();
            soon(() -> ask("DescribeClientQuotas", all).toString(), found -> found.contains("dora") == (rate != null));
        }
    }

    private void records() throws Exception {
        ask("DeleteRecords", () -> admin.deleteRecords(Map.of(SHOWN, RecordsToDelete.beforeOffset(1))).all());
        ask("DescribeProducers", () -> admin.describeProducers(List.of(SHOWN)).all());
    }

    private KafkaFuture<Void> changed(ConfigResource resource, AlterConfigOp.OpType how, String name, String value) {
        return admin.incrementalAlterConfigs(Map.of(resource, List.of(new AlterConfigOp(new ConfigEntry(name, value), how)))).all();
    }

    private void shown(ConfigResource resource, String name, String value) throws Exception {
        soon(() -> ask("DescribeConfigs", () -> admin.describeConfigs(List.of(resource)).all()).get(resource).get(name).value(),
                value::equals);
    }

    private KafkaFuture<Void> moved(TopicPartition partition, Integer... replicas) {
        Optional<NewPartitionReassignment> target =
                replicas.length == 0 ? Optional.empty() : Optional.of(new NewPartitionReassignment(List.of(replicas)));
        return admin.alterPartitionReassignments(Map.of(partition, target)).all();
    }

    /** Waits until a partition has these replicas, all of them in sync. */
    private void arrived(TopicPartition partition, Integer... replicas) throws Exception {
        Question<Map<String, TopicDescription>> question = () -> admin.describeTopics(List.of(partition.topic())).allTopicNames();
        soonShows(() -> ask("DescribeTopicPartitions", question).get(partition.topic()).partitions().get(partition.partition())
                .replicas().stream().map(Node::id).toList().toString(), List.of(replicas).toString());
        soon(() -> ask("ListPartitionReassignments", () -> admin.listPartitionReassignments(Set.of(partition)).reassignments()).toString(),
                "{}"::equals);
    }

    private void kafkaUi() throws Exception {
        cluster();
        topics();
        brokerConfigs();
        groups();
        logDirs();
        acls();
        quotas();
        records();
        ask("ApiVersions", () -> admin.describeFeatures().featureMetadata());
        ask("DescribeQuorum", () -> admin.describeMetadataQuorum().quorumInfo());
        ask("IncrementalAlterConfigs", () -> changed(TOPIC, AlterConfigOp.OpType.SET, "retention.ms", "3600000"));
        // It gives a topic another number of replicas by this.
        ask("AlterPartitionReassignments", () -> moved(SHOWN, 1, 2));
        arrived(SHOWN, 1, 2);
        ask("AlterPartitionReassignments", () -> moved(SHOWN, 1, 2, 3));
        arrived(SHOWN, 1, 2, 3);
        refusesDirectoryMoves();
    }

    /** Brokers have one directory here, so the only possible move is that of a replica which the broker does not have yet. */
    private void refusesDirectoryMoves() throws Exception {
        TopicPartitionReplica replica = new TopicPartitionReplica(SHOWN.topic(), 99, 4);
        String directory = ask("DescribeLogDirs", () -> admin.describeLogDirs(List.of(4)).allDescriptions()).get(4).keySet().iterator().next();
        refuses(LogDirNotFoundException.class, admin.alterReplicaLogDirs(Map.of(replica, "/")).all());
        refuses(UnknownTopicOrPartitionException.class, admin.alterReplicaLogDirs(Map.of(replica, directory)).all());
    }

    private void akhq() throws Exception {
        cluster();
        topics();
        brokerConfigs();
        groups();
        logDirs();
        acls();
        records();
        ask("CreatePartitions", () -> admin.createPartitions(Map.of(SHOWN.topic(), NewPartitions.increaseTo(2))).all());
    }

    private void redpandaConsole() throws Exception {
        cluster();
        topics();
        brokerConfigs();
        groups();
        logDirs();
        acls();
        quotas();
        UserScramCredentialUpsertion password =
                new UserScramCredentialUpsertion("dora", new ScramCredentialInfo(ScramMechanism.SCRAM_SHA_512, 8192), "river");
        ask("AlterUserScramCredentials", () -> admin.alterUserScramCredentials(List.of(password)).all());
        ask("DescribeUserScramCredentials", () -> admin.describeUserScramCredentials(List.of("dora")).all());
        UserScramCredentialDeletion deletion = new UserScramCredentialDeletion("dora", ScramMechanism.SCRAM_SHA_512);
        ask("AlterUserScramCredentials", () -> admin.alterUserScramCredentials(List.of(deletion)).all());
        ask("OffsetDelete", () -> admin.deleteConsumerGroupOffsets("viewers", Set.of(SHOWN)).all());
        ask("OffsetCommit", () -> admin.alterConsumerGroupOffsets("viewers", Map.of(SHOWN, new OffsetAndMetadata(4))).all());
        ask("ListPartitionReassignments", () -> admin.listPartitionReassignments().reassignments());
        ask("ListTransactions", () -> admin.listTransactions().all());
    }

    /** It makes a topic of its own for its probe, and sees to it that each broker leads a partition. */
    private void kminion() throws Exception {
        cluster();
        topics();
        brokerConfigs();
        groups();
        logDirs();
        TopicPartition probe = new TopicPartition("kminion-end-to-end", 0);
        ask("CreateTopics", () -> admin.createTopics(List.of(new NewTopic(probe.topic(), Map.of(0, List.of(1, 2))))).all());
        NewPartitions more = NewPartitions.increaseTo(4, List.of(List.of(2, 3), List.of(3, 4), List.of(4, 1)));
        ask("CreatePartitions", () -> admin.createPartitions(Map.of(probe.topic(), more)).all());
        ask("AlterPartitionReassignments", () -> moved(probe, 4, 3));
        arrived(probe, 4, 3);
    }

    private void cruiseControl() throws Exception {
        topics();
        brokerConfigs();
        logDirs();
        ConfigResource broker = new ConfigResource(ConfigResource.Type.BROKER, "4");
        for (String rate : List.of("leader.replication.throttled.rate", "follower.replication.throttled.rate")) {
            ask("IncrementalAlterConfigs", () -> changed(broker, AlterConfigOp.OpType.SET, rate, "500000000"));
            shown(broker, rate, "500000000");
        }
        String replicas = "follower.replication.throttled.replicas";
        ask("IncrementalAlterConfigs", () -> changed(TOPIC, AlterConfigOp.OpType.SET, replicas, "0:4"));
        ask("IncrementalAlterConfigs", () -> changed(TOPIC, AlterConfigOp.OpType.APPEND, replicas, "0:3"));
        shown(TOPIC, replicas, "0:4,0:3");

        ask("AlterPartitionReassignments", () -> moved(SHOWN, 4, 2, 3));
        arrived(SHOWN, 4, 2, 3);
        Optional<Throwable> elected =
                ask("ElectLeaders", () -> admin.electLeaders(ElectionType.PREFERRED, Set.of(SHOWN)).partitions()).get(SHOWN);
        // Leadership may have gone there by itself.
        holds(elected.isEmpty() || elected.get() instanceof ElectionNotNeededException, "the election ended with " + elected);

        ask("IncrementalAlterConfigs", () -> changed(TOPIC, AlterConfigOp.OpType.DELETE, replicas, ""));
        for (String rate : List.of("leader.replication.throttled.rate", "follower.replication.throttled.rate")) {
            ask("IncrementalAlterConfigs", () -> changed(broker, AlterConfigOp.OpType.DELETE, rate, ""));
        }
        shown(TOPIC, replicas, "");

        // By these errors it knows what became of a move.
        refuses(NoReassignmentInProgressException.class, moved(SHOWN));
        refuses(UnknownTopicOrPartitionException.class, moved(new TopicPartition("gone", 0), 1));
        refuses(InvalidReplicaAssignmentException.class, moved(SHOWN, 1, 99));
        refuses(InvalidReplicationFactorException.class, admin.alterPartitionReassignments(
                Map.of(SHOWN, Optional.of(new NewPartitionReassignment(List.of(1)))),
                new AlterPartitionReassignmentsOptions().allowReplicationFactorChange(false)).all());
        refusesDirectoryMoves();
    }
}
