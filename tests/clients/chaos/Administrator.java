import java.io.File;
import java.io.IOException;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.stream.Collectors;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSocket;
import javax.net.ssl.TrustManagerFactory;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.ListTopicsOptions;
import org.apache.kafka.clients.admin.NewPartitionReassignment;
import org.apache.kafka.clients.admin.NewPartitions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.ElectionType;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.ElectionNotNeededException;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** An operator's requests, which are the same for Kafka and Vltava. tests/chaos/src/routine/admin.rs defines the commands. */
class Administrator implements Driver.Extension {
    private static final Duration POLL_TIMEOUT = Duration.ofMillis(100);
    private static final Duration SCAN_TIMEOUT = Duration.ofSeconds(30);
    private static final int HANDSHAKE_TIMEOUT_MS = 10_000;

    private final Map<String, Object> config;
    private final Consumer<String> emit;
    private final Admin admin;

    Administrator(Map<String, Object> config, Consumer<String> emit) {
        this.config = config;
        this.emit = emit;
        admin = Admin.create(config);
    }

    @Override
    public void close() {
        admin.close(Duration.ZERO);
    }

    @Override
    public void execute(String command, List<String> args) {
        try {
            switch (command) {
                case "create-topic" -> createTopic(args.get(0), rest(args, 1));
                case "delete-topic" -> admin.deleteTopics(args).all().get();
                case "add-partition" -> {
                    var increase = NewPartitions.increaseTo(Integer.parseInt(args.get(1)), List.of(nodes(args.get(2))));
                    admin.createPartitions(Map.of(args.get(0), increase)).all().get();
                }
                case "configure" -> configure(args.get(0), args.get(1), rest(args, 2));
                case "reassign" -> {
                    var moves = byPartition(args, replicas -> Optional.of(new NewPartitionReassignment(nodes(replicas))));
                    admin.alterPartitionReassignments(moves).all().get();
                }
                case "elect" -> elect();
                case "delete-records" ->
                    admin.deleteRecords(byPartition(args, offset -> RecordsToDelete.beforeOffset(Long.parseLong(offset)))).all().get();
                case "brokers" -> admin.describeCluster().nodes().get().forEach(node -> row(node.id()));
                case "partitions" -> describePartitions();
                case "log-starts" -> listOffsets(args.get(0), OffsetSpec.earliest());
                case "log-ends" -> listOffsets(args.get(0), OffsetSpec.latest());
                case "group-offsets" -> admin.listConsumerGroupOffsets(args.get(0)).partitionsToOffsetAndMetadata().get()
                    .forEach((partition, found) -> row(partition.partition(), found.offset()));
                case "producers" -> admin.describeProducers(partitions(args.get(0))).all().get()
                    .forEach((partition, state) -> state.activeProducers().forEach(it -> row(partition.partition(), it.producerId())));
                case "scan" -> scan(args.get(0));
                case "write" -> write(args);
                case "certificate" -> readCertificate(args.get(0), Integer.parseInt(args.get(1)));
                default -> throw new IllegalArgumentException("unknown command: " + command);
            }
        } catch (ExecutionException error) {
            throw error.getCause() instanceof KafkaException cause ? cause : new KafkaException(error);
        } catch (InterruptedException | IOException | GeneralSecurityException error) {
            throw new KafkaException(error);
        }
    }

    private void row(Object... columns) {
        emit.accept("row " + Arrays.stream(columns).map(String::valueOf).collect(Collectors.joining(" ")));
    }

    private static List<String> rest(List<String> args, int from) {
        return args.subList(from, args.size());
    }

    private static List<Integer> nodes(String ids) {
        return Arrays.stream(ids.split(",")).map(Integer::valueOf).toList();
    }

    private static String ids(List<Node> nodes) {
        return nodes.isEmpty() ? "-" : nodes.stream().map(Node::idString).collect(Collectors.joining(","));
    }

    /** Parses words of the form TOPIC:PARTITION:VALUE. */
    private static <T> Map<TopicPartition, T> byPartition(List<String> args, Function<String, T> parse) {
        return args.stream().map(word -> word.split(":"))
            .collect(Collectors.toMap(parts -> new TopicPartition(parts[0], Integer.parseInt(parts[1])), parts -> parse.apply(parts[2])));
    }

    private List<TopicPartition> partitions(String topic) throws ExecutionException, InterruptedException {
        var description = admin.describeTopics(List.of(topic)).allTopicNames().get().get(topic);
        return description.partitions().stream().map(it -> new TopicPartition(topic, it.partition())).toList();
    }

    private void createTopic(String topic, List<String> replicas) throws ExecutionException, InterruptedException {
        var assignment = new HashMap<Integer, List<Integer>>();
        replicas.forEach(ids -> assignment.put(assignment.size(), nodes(ids)));
        admin.createTopics(List.of(new NewTopic(topic, assignment))).all().get();
    }

    private void configure(String type, String name, List<String> changes) throws ExecutionException, InterruptedException {
        var resource = new ConfigResource(ConfigResource.Type.valueOf(type), name.equals("*") ? "" : name);
        var operations = changes.stream().map(change -> change.split("=", 2)).map(pair -> pair.length == 2
            ? new AlterConfigOp(new ConfigEntry(pair[0], pair[1]), AlterConfigOp.OpType.SET)
            : new AlterConfigOp(new ConfigEntry(pair[0], null), AlterConfigOp.OpType.DELETE));
        admin.incrementalAlterConfigs(Map.of(resource, operations.toList())).all().get();
    }

    private void elect() throws ExecutionException, InterruptedException {
        for (var error : admin.electLeaders(ElectionType.PREFERRED, null).partitions().get().values()) {
            if (error.isPresent() && !(error.get() instanceof ElectionNotNeededException)) throw new ExecutionException(error.get());
        }
    }

    private void describePartitions() throws ExecutionException, InterruptedException {
        var names = admin.listTopics(new ListTopicsOptions().listInternal(true)).names().get();
        for (var topic : admin.describeTopics(names).allTopicNames().get().values()) {
            for (var it : topic.partitions()) {
                row(topic.name(), it.partition(), it.leader() == null ? -1 : it.leader().id(), ids(it.replicas()), ids(it.isr()));
            }
        }
    }

    private void listOffsets(String topic, OffsetSpec spec) throws ExecutionException, InterruptedException {
        var query = partitions(topic).stream().collect(Collectors.toMap(partition -> partition, partition -> spec));
        admin.listOffsets(query).all().get().forEach((partition, found) -> row(partition.partition(), found.offset()));
    }

    private void scan(String topic) throws ExecutionException, InterruptedException {
        var settings = new HashMap<>(config);
        settings.putAll(Map.of("isolation.level", "read_committed", "auto.offset.reset", "earliest", "fetch.max.wait.ms", "50"));
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            Set<TopicPartition> unread = new HashSet<>(partitions(topic));
            consumer.assign(unread);
            var ends = consumer.endOffsets(unread);
            var deadline = System.nanoTime() + SCAN_TIMEOUT.toNanos();
            while (!unread.isEmpty()) {
                if (System.nanoTime() - deadline > 0) throw new TimeoutException("the scan did not reach the end of " + unread);
                for (var record : consumer.poll(POLL_TIMEOUT)) {
                    emit.accept("record " + record.partition() + " " + record.offset() + " " + Base64.getEncoder().encodeToString(record.value()));
                }
                unread.removeIf(partition -> consumer.position(partition) >= ends.get(partition));
            }
        }
    }

    /** Each call has its own producer id. */
    private void write(List<String> records) throws ExecutionException, InterruptedException {
        try (var producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer())) {
            var deliveries = new ArrayList<Future<?>>();
            for (var record : records) {
                var parts = record.split(":");
                deliveries.add(producer.send(new ProducerRecord<>(parts[0], Integer.valueOf(parts[1]), parts[2].getBytes(), parts[3].getBytes())));
            }
            for (var delivery : deliveries) delivery.get();
        }
    }

    private void readCertificate(String host, int port) throws IOException, GeneralSecurityException {
        var password = config.get("ssl.truststore.password").toString().toCharArray();
        var trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        trust.init(KeyStore.getInstance(new File(config.get("ssl.truststore.location").toString()), password));
        var context = SSLContext.getInstance("TLS");
        context.init(null, trust.getTrustManagers(), null);
        try (var socket = (SSLSocket) context.getSocketFactory().createSocket(host, port)) {
            socket.setSoTimeout(HANDSHAKE_TIMEOUT_MS);
            socket.startHandshake();
            row(Base64.getEncoder().encodeToString(socket.getSession().getPeerCertificates()[0].getEncoded()));
        }
    }
}
