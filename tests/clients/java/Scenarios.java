import java.lang.reflect.Method;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.DescribeTopicsResult;
import org.apache.kafka.clients.admin.NewPartitions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.admin.TopicDescription;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndTimestamp;
import org.apache.kafka.clients.consumer.OffsetOutOfRangeException;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.KafkaFuture;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.RecordTooLargeException;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.errors.TopicExistsException;
import org.apache.kafka.common.errors.UnknownTopicOrPartitionException;
import org.apache.kafka.common.header.internals.RecordHeader;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * What programs do with Apache Kafka's Java client, and what Kafka answers them. It compiles against kafka-clients 2.8 and
 * later. Arguments: the client's version, the bootstrap servers, the cluster's folder, and the program that kills and
 * restarts its servers. CLIENTS_SCENARIOS names the scenarios to run, with commas between them, instead of all.
 */
public final class Scenarios {
    static final Duration PATIENCE = Duration.ofSeconds(60);
    static final Duration POLL = Duration.ofMillis(200);

    /** The default since 3.0. Before, a record could be acknowledged before it could be read, and repeated requests changed the order. */
    private static final Map<String, Object> SAFE = Map.of("acks", "all", "enable.idempotence", true);

    private interface Scenario {
        void run() throws Exception;
    }

    private final String version;
    private final String bootstrap;
    final String folder;
    private final String cluster;
    private final Admin admin;
    private boolean failed;

    private Scenarios(String version, String bootstrap, String folder, String cluster) {
        this.version = version;
        this.bootstrap = bootstrap;
        this.folder = folder;
        this.cluster = cluster;
        this.admin = Admin.create(Map.of("bootstrap.servers", bootstrap));
    }

    public static void main(String[] arguments) {
        Scenarios all = new Scenarios(arguments[0], arguments[1], arguments[2], arguments[3]);
        if (arguments.length > 4) {
            all.stay(arguments[4]);
        }
        all.run("defaults", all::defaults);
        all.run("compression", all::compression);
        all.run("acks", all::acks);
        all.run("offsets", all::offsets);
        all.run("large records", all::largeRecords);
        all.run("admin", all::administration);
        all.run("recreated topic", all::recreatedTopic);
        all.run("consumer group", all::consumerGroup);
        all.run("manual assignment", all::manualAssignment);
        if (all.hasGroupProtocol()) {
            all.run("consumer protocol", all::consumerProtocol);
        } else {
            all.say("consumer protocol", "not applicable: the client does not support KIP-848");
        }
        all.run("transactions", () -> new Transactions(all).run());
        all.run("secured", () -> new Secured(all).run());
        all.run("leader killed", all::leaderKilled);
        all.admin.close();
        System.exit(all.failed ? 1 : 0);
    }

    static boolean chosen(String name) {
        String chosen = System.getenv("CLIENTS_SCENARIOS");
        return chosen == null || List.of(chosen.split(",")).contains(name);
    }

    private void run(String name, Scenario scenario) {
        if (!chosen(name)) {
            return;
        }
        long start = System.nanoTime();
        String result = "ok";
        try {
            scenario.run();
        } catch (Exception | AssertionError e) {
            Throwable cause = e instanceof ExecutionException ? e.getCause() : e;
            result = "FAILED: " + cause.toString().replaceAll("\\s+", " ");
            e.printStackTrace();
            failed = true;
        }
        System.err.printf("kafka-clients %s: %s: %.1f s%n", version, name, (System.nanoTime() - start) / 1e9);
        say(name, result);
    }

    private void say(String name, String result) {
        System.out.println(String.join("\t", "java", "kafka-clients " + version, name, result));
    }

    static void same(String what, Object expected, Object found) {
        if (!Objects.equals(expected, found)) {
            throw new AssertionError(what + ": expected " + shortened(expected) + ", found " + shortened(found));
        }
    }

    private static String shortened(Object value) {
        String text = String.valueOf(value);
        return text.length() <= 200 ? text : text.substring(0, 200) + "…";
    }

    /** That this is refused, as Kafka does. */
    private static void refused(Class<? extends Exception> why, Future<?> asked) throws Exception {
        try {
            asked.get();
        } catch (ExecutionException e) {
            if (why.isInstance(e.getCause())) {
                return;
            }
            throw e;
        }
        throw new AssertionError("expected " + why.getSimpleName() + ", but it was accepted");
    }

    private String topic(String name) {
        return "java-" + version + "-" + name;
    }

    /** Makes what a scenario needs. Where the outcome is unknown, as after a change of controllers, it asks once more. */
    String create(String name, int partitions, Map<String, String> configs) throws Exception {
        List<NewTopic> topics = List.of(new NewTopic(topic(name), partitions, (short) 3).configs(configs));
        try {
            admin.createTopics(topics).all().get();
        } catch (ExecutionException e) {
            if (!(e.getCause() instanceof TimeoutException)) {
                throw e;
            }
            System.err.println(topic(name) + ": " + e.getCause());
            try {
                admin.createTopics(topics).all().get();
            } catch (ExecutionException again) {
                if (!(again.getCause() instanceof TopicExistsException)) {
                    throw again;
                }
            }
        }
        return topic(name);
    }

    KafkaProducer<String, String> safe(Map<String, Object> configs) {
        Map<String, Object> all = new HashMap<>(SAFE);
        all.putAll(configs);
        return producer(all);
    }

    private KafkaProducer<String, String> producer(Map<String, Object> configs) {
        Map<String, Object> all = new HashMap<>(configs);
        all.putIfAbsent("bootstrap.servers", bootstrap);
        return new KafkaProducer<>(all, new StringSerializer(), new StringSerializer());
    }

    KafkaConsumer<String, String> consumer(TopicPartition partition, Map<String, Object> configs) {
        Map<String, Object> all = new HashMap<>(configs);
        all.putIfAbsent("bootstrap.servers", bootstrap);
        KafkaConsumer<String, String> consumer =
                new KafkaConsumer<>(all, new StringDeserializer(), new StringDeserializer());
        consumer.assign(List.of(partition));
        return consumer;
    }

    private static List<RecordMetadata> send(KafkaProducer<String, String> producer, String topic, List<String> values)
            throws Exception {
        List<Future<RecordMetadata>> sent = new ArrayList<>();
        for (String value : values) {
            sent.add(producer.send(new ProducerRecord<>(topic, 0, null, value)));
        }
        producer.flush();
        List<RecordMetadata> acknowledged = new ArrayList<>();
        for (Future<RecordMetadata> one : sent) {
            acknowledged.add(one.get());
        }
        return acknowledged;
    }

    /** All that a partition holds, up to its end, once it holds at least so many records. */
    private List<ConsumerRecord<String, String>> read(TopicPartition partition, int least) {
        try (KafkaConsumer<String, String> consumer = consumer(partition, Map.of())) {
            consumer.seekToBeginning(List.of(partition));
            return read(consumer, partition, least);
        }
    }

    static List<ConsumerRecord<String, String>> read(
            KafkaConsumer<String, String> consumer, TopicPartition partition, int least) {
        List<ConsumerRecord<String, String>> records = new ArrayList<>();
        long start = System.nanoTime();
        while (records.size() < least || consumer.position(partition) < end(consumer, partition)) {
            if (System.nanoTime() - start > PATIENCE.toNanos()) {
                throw new AssertionError(records.size() + " of " + least + " records read after " + PATIENCE);
            }
            consumer.poll(POLL).forEach(records::add);
        }
        return records;
    }

    private static long end(KafkaConsumer<String, String> consumer, TopicPartition partition) {
        return consumer.endOffsets(List.of(partition)).get(partition);
    }

    static List<String> values(List<ConsumerRecord<String, String>> records) {
        return records.stream().map(ConsumerRecord::value).collect(Collectors.toList());
    }

    private static List<String> numbers(int from, int to) {
        return IntStream.range(from, to).mapToObj(String::valueOf).collect(Collectors.toList());
    }

    private void defaults() throws Exception {
        ProducerRecord<String, String> sent = new ProducerRecord<>(topic("defaults"), null, 1234567890123L, "key", "value",
                List.of(new RecordHeader("h", new byte[] {0, -1}), new RecordHeader("h", null)));
        RecordMetadata at;
        try (KafkaProducer<String, String> producer = producer(Map.of())) {
            at = producer.send(sent).get();
        }
        List<ConsumerRecord<String, String>> all = read(new TopicPartition(at.topic(), at.partition()), 1);
        same("records", 1, all.size());
        ConsumerRecord<String, String> found = all.get(0);
        same("offset", 0L, found.offset());
        same("acknowledged offset", 0L, at.offset());
        same("key", "key", found.key());
        same("value", "value", found.value());
        same("headers", sent.headers(), found.headers());
        same("timestamp", "CreateTime 1234567890123", found.timestampType() + " " + found.timestamp());
    }

    private void compression() throws Exception {
        for (String codec : List.of("none", "gzip", "snappy", "lz4", "zstd")) {
            TopicPartition partition = new TopicPartition(create(codec, 1, Map.of()), 0);
            List<String> values = numbers(0, 100).stream().map(n -> n + " river".repeat(100)).collect(Collectors.toList());
            // What is sent before the lingering ends travels in few batches.
            try (KafkaProducer<String, String> producer = safe(Map.of("compression.type", codec, "linger.ms", 100))) {
                send(producer, partition.topic(), values);
                double rate = producer.metrics().values().stream()
                        .filter(metric -> metric.metricName().name().equals("compression-rate-avg")
                                && metric.metricName().group().equals("producer-metrics"))
                        .mapToDouble(metric -> (double) metric.metricValue())
                        .findFirst().orElseThrow();
                same(codec + " made it smaller", !codec.equals("none"), rate < 0.5);
            }
            same(codec, values, values(read(partition, values.size())));
        }
    }

    private void acks() throws Exception {
        // One after the other into one partition. Without idempotence, only one request under way keeps the order when one is repeated.
        TopicPartition partition = new TopicPartition(create("acks", 1, Map.of()), 0);
        List<Map<String, Object>> ways = new ArrayList<>(List.of(SAFE));
        for (String acks : List.of("all", "1", "0")) {
            ways.add(Map.of("acks", acks, "enable.idempotence", false, "max.in.flight.requests.per.connection", 1));
        }
        int sent = 0;
        for (Map<String, Object> way : ways) {
            try (KafkaProducer<String, String> producer = producer(way)) {
                for (RecordMetadata at : send(producer, partition.topic(), numbers(sent, sent + 100))) {
                    same("acknowledged offset with " + way, way.get("acks").equals("0") ? -1L : (long) sent, at.offset());
                    sent++;
                }
            }
        }
        same("records", numbers(0, sent), values(read(partition, sent)));
    }

    private void offsets() throws Exception {
        TopicPartition partition = new TopicPartition(create("offsets", 1, Map.of()), 0);
        try (KafkaProducer<String, String> producer = safe(Map.of())) {
            for (int i = 0; i < 10; i++) {
                producer.send(new ProducerRecord<>(partition.topic(), 0, 1000L * (i + 1), null, "" + i));
            }
        }
        try (KafkaConsumer<String, String> consumer = consumer(partition, Map.of("auto.offset.reset", "earliest"))) {
            same("earliest", 0L, consumer.beginningOffsets(List.of(partition)).get(partition));
            same("latest", 10L, end(consumer, partition));
            // Timestamp asked for, then what is found: the first record that is as new.
            Map<Long, String> times = Map.of(0L, "0 at 1000", 5000L, "4 at 5000", 5001L, "5 at 6000", 10001L, "none");
            for (Map.Entry<Long, String> time : times.entrySet()) {
                OffsetAndTimestamp at = consumer.offsetsForTimes(Map.of(partition, time.getKey())).get(partition);
                same("at " + time.getKey(), time.getValue(), at == null ? "none" : at.offset() + " at " + at.timestamp());
            }
            same("read from the earliest on", numbers(0, 10), values(read(consumer, partition, 10)));
            consumer.seek(partition, 7);
            same("read from offset 7 on", numbers(7, 10), values(read(consumer, partition, 3)));
            consumer.seek(partition, 1000);
            same("read after an offset that is not there", numbers(0, 10), values(read(consumer, partition, 10)));
        }
        try (KafkaConsumer<String, String> consumer = consumer(partition, Map.of("auto.offset.reset", "latest"))) {
            same("position at the latest", 10L, consumer.position(partition));
        }
        try (KafkaConsumer<String, String> consumer = consumer(partition, Map.of("auto.offset.reset", "none"))) {
            consumer.seek(partition, 1000);
            outOfRange(consumer);
        }
    }

    private static void outOfRange(KafkaConsumer<String, String> consumer) {
        long start = System.nanoTime();
        try {
            while (System.nanoTime() - start < PATIENCE.toNanos()) {
                same("records beyond the end", 0, consumer.poll(POLL).count());
            }
        } catch (OffsetOutOfRangeException e) {
            return;
        }
        throw new AssertionError("an offset beyond the end is not reported");
    }

    private void largeRecords() throws Exception {
        TopicPartition partition = new TopicPartition(create("large", 1, Map.of()), 0);
        List<String> values = numbers(0, 3).stream().map(n -> n.repeat(1_000_000)).collect(Collectors.toList());
        try (KafkaProducer<String, String> producer = safe(Map.of("max.request.size", 3_000_000))) {
            send(producer, partition.topic(), values);
            refused(RecordTooLargeException.class,
                    producer.send(new ProducerRecord<>(partition.topic(), 0, null, "x".repeat(2_000_000))));
        }
        same("values as they were sent", true, values.equals(values(read(partition, 3))));
        // A record is returned however little is asked for.
        Map<String, Object> little = Map.of("max.partition.fetch.bytes", 1000, "fetch.max.bytes", 1000);
        try (KafkaConsumer<String, String> consumer = consumer(partition, little)) {
            consumer.seekToBeginning(List.of(partition));
            same("values in small portions", true, values.equals(values(read(consumer, partition, 3))));
        }
    }

    /** Kafka renamed the method in 3.1 and dropped the old name in 4.0. */
    @SuppressWarnings("unchecked")
    private TopicDescription describe(String topic) throws Exception {
        Method all;
        try {
            all = DescribeTopicsResult.class.getMethod("allTopicNames");
        } catch (NoSuchMethodException e) {
            all = DescribeTopicsResult.class.getMethod("all");
        }
        return ((KafkaFuture<Map<String, TopicDescription>>) all.invoke(admin.describeTopics(List.of(topic)))).get().get(topic);
    }

    private Map<String, String> configs(ConfigResource resource) throws Exception {
        return admin.describeConfigs(List.of(resource)).all().get().get(resource).entries().stream()
                .filter(entry -> entry.source() == ConfigEntry.ConfigSource.DYNAMIC_TOPIC_CONFIG)
                .collect(Collectors.toMap(ConfigEntry::name, ConfigEntry::value));
    }

    /** Brokers learn of changes one after the other, in Kafka too. */
    private interface Question {
        Object ask() throws Exception;
    }

    private static void soon(String what, Object expected, Question question) throws Exception {
        long start = System.nanoTime();
        Object found;
        do {
            found = question.ask();
        } while (!Objects.equals(expected, found) && System.nanoTime() - start < PATIENCE.toNanos());
        same(what, expected, found);
    }

    private void administration() throws Exception {
        same("brokers", 3, admin.describeCluster().nodes().get().size());
        String topic = topic("admin");
        admin.createTopics(List.of(new NewTopic(topic, 2, (short) 3)
                .configs(Map.of("retention.ms", "3600000", "min.insync.replicas", "1")))).all().get();
        refused(TopicExistsException.class, admin.createTopics(List.of(new NewTopic(topic, 2, (short) 3))).all());
        soon("listed", true, () -> admin.listTopics().names().get().contains(topic));
        soon("replicas", List.of(3, 3), () -> describe(topic).partitions().stream()
                .map(partition -> partition.replicas().size()).collect(Collectors.toList()));

        ConfigResource resource = new ConfigResource(ConfigResource.Type.TOPIC, topic);
        soon("configs", Map.of("retention.ms", "3600000", "min.insync.replicas", "1"), () -> configs(resource));
        admin.incrementalAlterConfigs(Map.of(resource, List.of(
                new AlterConfigOp(new ConfigEntry("retention.ms", "7200000"), AlterConfigOp.OpType.SET),
                new AlterConfigOp(new ConfigEntry("min.insync.replicas", null), AlterConfigOp.OpType.DELETE),
                // As MirrorMaker does it with all that has its default, whether the other side knows it or not.
                new AlterConfigOp(new ConfigEntry("remote.storage.enable", null), AlterConfigOp.OpType.DELETE)))).all().get();
        soon("altered configs", Map.of("retention.ms", "7200000"), () -> configs(resource));

        admin.createPartitions(Map.of(topic, NewPartitions.increaseTo(4))).all().get();
        soon("partitions", 4, () -> describe(topic).partitions().size());

        TopicPartition partition = new TopicPartition(topic, 0);
        try (KafkaProducer<String, String> producer = safe(Map.of())) {
            send(producer, topic, numbers(0, 10));
        }
        same("lowest offset", 6L, admin.deleteRecords(Map.of(partition, RecordsToDelete.beforeOffset(6)))
                .lowWatermarks().get(partition).get().lowWatermark());
        same("records that are left", numbers(6, 10), values(read(partition, 4)));

        admin.deleteTopics(List.of(topic)).all().get();
        soon("listed after it was deleted", false, () -> admin.listTopics().names().get().contains(topic));
        refused(UnknownTopicOrPartitionException.class, admin.deleteTopics(List.of(topic)).all());
    }

    private void recreatedTopic() throws Exception {
        TopicPartition partition = new TopicPartition(create("recreated", 1, Map.of()), 0);
        // Who asks for the topic in between must not create it.
        Map<String, Object> configs = Map.of("auto.offset.reset", "none", "allow.auto.create.topics", false);
        try (KafkaProducer<String, String> producer = safe(Map.of("request.timeout.ms", 20_000, "delivery.timeout.ms", 30_000));
                KafkaConsumer<String, String> reader = consumer(partition, configs)) {
            send(producer, partition.topic(), numbers(0, 10));
            reader.seekToBeginning(List.of(partition));
            same("before", numbers(0, 10), values(read(reader, partition, 10)));

            admin.deleteTopics(List.of(partition.topic())).all().get();
            soon("listed after it was deleted", false, () -> admin.listTopics().names().get().contains(partition.topic()));
            create("recreated", 1, Map.of());
            same("offsets given to a producer that knew the old topic", List.of(0L, 1L, 2L),
                    send(producer, partition.topic(), numbers(100, 103)).stream()
                            .map(RecordMetadata::offset).collect(Collectors.toList()));
            same("after", numbers(100, 103), values(read(partition, 3)));
            // It stood at offset 10, which the new topic does not have.
            outOfRange(reader);
            reader.seekToBeginning(List.of(partition));
            same("after, by a reader that knew the old topic", numbers(100, 103), values(read(reader, partition, 3)));
        }
    }

    /** What a group's consumers are made with, in a group of the topic's name. */
    private KafkaConsumer<String, String> grouped(String topic, String protocol) {
        Map<String, Object> configs = new HashMap<>(
                Map.of("bootstrap.servers", bootstrap, "group.id", topic, "auto.offset.reset", "earliest", "enable.auto.commit", false));
        if (hasGroupProtocol()) {
            configs.put("group.protocol", protocol);
        }
        if (protocol.equals("classic")) {
            configs.put("heartbeat.interval.ms", 500); // how soon it hears that others come and go
        }
        return new KafkaConsumer<>(configs, new StringDeserializer(), new StringDeserializer());
    }

    private KafkaConsumer<String, String> member(String topic, String protocol) {
        KafkaConsumer<String, String> member = grouped(topic, protocol);
        member.subscribe(List.of(topic));
        return member;
    }

    /** One that takes all four partitions itself. */
    private KafkaConsumer<String, String> assigned(String topic, String protocol) {
        KafkaConsumer<String, String> consumer = grouped(topic, protocol);
        consumer.assign(fourOf(topic));
        return consumer;
    }

    private static List<TopicPartition> fourOf(String topic) {
        return IntStream.range(0, 4).mapToObj(partition -> new TopicPartition(topic, partition)).collect(Collectors.toList());
    }

    /** Lets members read and commit, until it is as expected. */
    private static void goOn(String what, List<KafkaConsumer<String, String>> members, List<String> seen, Question done)
            throws Exception {
        long start = System.nanoTime();
        while (!done.ask().equals(true)) {
            if (System.nanoTime() - start > PATIENCE.toNanos()) {
                throw new AssertionError(what + ": " + seen.size() + " records read, partitions " + members.stream()
                        .map(member -> member.assignment().size()).collect(Collectors.toList()));
            }
            for (KafkaConsumer<String, String> member : members) {
                int before = seen.size();
                member.poll(POLL).forEach(record -> seen.add(record.value()));
                if (seen.size() > before) {
                    member.commitSync();
                }
            }
        }
    }

    /** A group that reads a topic with four partitions, round by round, and has read each record once in the end. */
    private final class Crowd {
        final String topic;
        final List<KafkaConsumer<String, String>> members = new ArrayList<>();
        private final List<String> seen = new ArrayList<>();
        private int sent;

        Crowd(String name) throws Exception {
            topic = create(name, 4, Map.of());
        }

        void share(String what, Question done) throws Exception {
            goOn(topic + ", " + what, members, seen, done);
        }

        /** Whether the members have all partitions, and none has nothing. */
        boolean haveAll() {
            return members.stream().mapToInt(member -> member.assignment().size()).sum() == 4
                    && members.stream().noneMatch(member -> member.assignment().isEmpty());
        }

        void read(String round) throws Exception {
            try (KafkaProducer<String, String> producer = safe(Map.of())) {
                for (int i = 0; i < 200; i++) {
                    producer.send(new ProducerRecord<>(topic, i % 4, null, String.valueOf(sent++)));
                }
            }
            share(round, () -> seen.size() >= sent);
            same(topic + ", records read, " + round, sent, seen.size());
        }

        void leave() {
            members.remove(0).close();
        }

        void run(Scenario rounds) throws Exception {
            try {
                rounds.run();
            } finally {
                members.forEach(KafkaConsumer::close);
            }
            seen.sort(java.util.Comparator.comparing(Integer::valueOf));
            same(topic + ", records, each once", numbers(0, sent), seen);
        }
    }

    private boolean hasGroupProtocol() {
        return ConsumerConfig.configNames().contains("group.protocol");
    }

    private List<String> protocols() {
        return hasGroupProtocol() ? List.of("classic", "consumer") : List.of("classic");
    }

    private void consumerGroup() throws Exception {
        for (String protocol : protocols()) {
            Crowd group = new Crowd("group-" + protocol);
            group.run(() -> {
                group.members.add(member(group.topic, protocol));
                group.read("alone");
                group.members.add(member(group.topic, protocol));
                group.share("two share", () -> group.members.stream().allMatch(member -> member.assignment().size() == 2));
                group.read("two");
                group.leave();
                group.share("one has all again", group::haveAll);
                group.read("one");
                group.leave();
                group.members.add(member(group.topic, protocol));
                group.read("another");
            });
        }
    }

    private void manualAssignment() throws Exception {
        for (String protocol : protocols()) {
            Crowd group = new Crowd("assigned-" + protocol);
            group.run(() -> {
                group.members.add(assigned(group.topic, protocol));
                group.read("assigned");
                group.leave();
                group.members.add(assigned(group.topic, protocol));
                group.read("started again");
                group.leave();
                group.members.add(member(group.topic, protocol));
                group.read("subscribed");
                group.members.get(0).unsubscribe();
                group.members.get(0).assign(fourOf(group.topic));
                group.read("unsubscribed");
            });
        }
    }

    /** A member in a process of its own, which says when it has partitions, until it is killed. */
    private void stay(String topic) {
        KafkaConsumer<String, String> member = member(topic, "consumer");
        for (boolean told = false;;) {
            member.poll(POLL);
            if (!told && !member.assignment().isEmpty()) {
                told = true;
                System.out.println("has partitions");
            }
        }
    }

    private void consumerProtocol() throws Exception {
        Crowd group = new Crowd("protocol");
        group.run(() -> {
            group.members.add(member(group.topic, "consumer"));
            group.members.add(member(group.topic, "consumer"));
            group.share("two share", group::haveAll);
            group.read("two");
            Process killed = new ProcessBuilder("java", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
                    "-cp", System.getProperty("java.class.path"), "Scenarios", version, bootstrap, folder, cluster, group.topic)
                    .redirectError(ProcessBuilder.Redirect.INHERIT).start();
            try {
                group.share("a third joins", () -> killed.getInputStream().available() > 0);
            } finally {
                killed.destroyForcibly().waitFor();
            }
            group.share("two have all again", group::haveAll);
            group.read("after the kill");
            group.members.add(member(group.topic, "classic"));
            group.share("a classic member shares", group::haveAll);
            group.read("mixed");
            group.leave();
            group.leave();
            group.share("the classic member has all", group::haveAll);
            group.read("classic");
        });
    }

    String cluster(String... arguments) throws Exception {
        List<String> command = new ArrayList<>(List.of(cluster));
        command.addAll(List.of(arguments));
        Process process = new ProcessBuilder(command).redirectError(ProcessBuilder.Redirect.INHERIT).start();
        String output = new String(process.getInputStream().readAllBytes()).trim();
        same(String.join(" ", command), 0, process.waitFor());
        return output;
    }

    private void leaderKilled() throws Exception {
        int outstanding = 50;
        int more = 500;
        TopicPartition partition = new TopicPartition(create("killed", 1, Map.of("min.insync.replicas", "2")), 0);
        AtomicInteger acknowledged = new AtomicInteger();
        AtomicReference<Exception> error = new AtomicReference<>();
        AtomicReference<String> killed = new AtomicReference<>();
        AtomicInteger enough = new AtomicInteger(Integer.MAX_VALUE);
        CountDownLatch begun = new CountDownLatch(more);
        Thread killer = new Thread(() -> {
            try {
                begun.await();
                killed.set(cluster("kill-leader", folder, partition.topic(), "0"));
            } catch (Exception | AssertionError e) {
                error.compareAndSet(null, new Exception("the leader was not killed", e));
            }
            enough.set(acknowledged.get() + more);
        });
        killer.start();
        try {
            int sent = 0;
                try (KafkaProducer<String, String> producer = safe(Map.of("linger.ms", 5))) {
                Semaphore room = new Semaphore(outstanding);
                while (acknowledged.get() < enough.get() && error.get() == null) {
                    if (!room.tryAcquire(PATIENCE.toMillis(), TimeUnit.MILLISECONDS)) {
                        throw new AssertionError("nothing was acknowledged for " + PATIENCE + ", after " + acknowledged);
                    }
                    producer.send(new ProducerRecord<>(partition.topic(), 0, null, "" + sent++), (at, e) -> {
                        if (e == null) {
                            acknowledged.incrementAndGet();
                        } else {
                            error.compareAndSet(null, e);
                        }
                        begun.countDown();
                        room.release();
                    });
                }
            }
            if (error.get() != null) {
                throw error.get();
            }
            same("records, each once and in order", numbers(0, sent), values(read(partition, sent)));
        } finally {
            // Whatever came of it, the next client finds three servers.
            while (begun.getCount() > 0) {
                begun.countDown();
            }
            killer.join();
            if (killed.get() != null) {
                cluster("restart", folder, killed.get());
            }
        }
    }
}
