import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.SplittableRandom;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.LongAdder;
import java.util.concurrent.locks.LockSupport;
import org.HdrHistogram.Histogram;
import org.HdrHistogram.Recorder;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ListShareGroupOffsetsSpec;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The members of one group, with Kafka's Java client and its default settings. `src/rows/members.rs` starts and asks them.
 *
 * <p>Arguments: the bootstrap servers, the topic, the group, `share`, `ordinary` or `following`, the number of members, the least and
 * the most milliseconds of work for a record, and how many records a second are produced meanwhile. It answers once when the members
 * have their partitions, and once for each line of its input: `count` or `finish`.
 */
public final class Members {
    private static final Duration POLL = Duration.ofMillis(100);
    private static final Duration PATIENCE = Duration.ofSeconds(180);
    private static final int RECORD_BYTES = 100;

    private final String bootstrap;
    private final String topic;
    private final String group;
    private final boolean isFollowing;
    private final int workMinMs;
    private final int workMaxMs;
    private final int producedPerSecond;

    private final CountDownLatch assigned = new CountDownLatch(1);
    private final LongAdder records = new LongAdder();
    private final LongAdder workMs = new LongAdder();
    private final Recorder latenciesMicros = new Recorder(3);
    private volatile boolean isFinished;

    private Members(String[] arguments) {
        bootstrap = arguments[0];
        topic = arguments[1];
        group = arguments[2];
        isFollowing = arguments[3].equals("following");
        workMinMs = Integer.parseInt(arguments[5]);
        workMaxMs = Integer.parseInt(arguments[6]);
        producedPerSecond = Integer.parseInt(arguments[7]);
    }

    public static void main(String[] arguments) throws Exception {
        new Members(arguments).run(arguments[3].equals("share"), Integer.parseInt(arguments[4]));
        System.exit(0);
    }

    private void run(boolean isShareGroup, int count) throws Exception {
        List<Thread> members = new ArrayList<>();
        for (int number = 0; number < count; number++) {
            members.add(start(isShareGroup ? this::share : this::consume));
        }
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", bootstrap))) {
            if (isShareGroup) {
                waitFor(() -> membersWithPartitions(admin) == count);
                assigned.countDown();
            } else {
                waitFor(() -> records.sum() > 0);
            }
            if (producedPerSecond > 0) {
                start(this::produce);
            }
            answer();
            BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
            while ("count".equals(input.readLine())) {
                Histogram since = latenciesMicros.getIntervalHistogram();
                answer(records.sum(), workMs.sum(), since.getValueAtPercentile(50), since.getValueAtPercentile(99));
            }
            isFinished = true;
            for (Thread member : members) {
                member.join();
            }
            answer(records.sum(), lag(admin));
        }
    }

    /** Marked, since the clients log to the same stream. */
    private static void answer(long... numbers) {
        StringBuilder line = new StringBuilder("=");
        for (long number : numbers) {
            line.append(' ').append(number);
        }
        System.out.println(line);
    }

    /** A thread that fails ends the process: the figures of the others would mislead. */
    private static Thread start(Callable<Void> task) {
        Thread thread = new Thread(() -> {
            try {
                task.call();
            } catch (Throwable e) {
                e.printStackTrace(System.out);
                Runtime.getRuntime().halt(1);
            }
        });
        thread.setDaemon(true);
        thread.start();
        return thread;
    }

    private static void waitFor(Callable<Boolean> condition) throws InterruptedException {
        Exception last = null;
        for (Instant end = Instant.now().plus(PATIENCE); Instant.now().isBefore(end); Thread.sleep(POLL.toMillis())) {
            try {
                if (condition.call()) {
                    return;
                }
            } catch (Exception e) {
                // The group does not exist before its first member has joined.
                last = e;
            }
        }
        throw new IllegalStateException("not all members have partitions after " + PATIENCE, last);
    }

    private long membersWithPartitions(Admin admin) throws Exception {
        var members = admin.describeShareGroups(List.of(group)).all().get().get(group).members();
        return members.stream().filter(member -> !member.assignment().topicPartitions().isEmpty()).count();
    }

    /** The records that the broker does not know to be finished. */
    private long lag(Admin admin) throws Exception {
        var offsets = admin.listShareGroupOffsets(Map.of(group, new ListShareGroupOffsetsSpec())).all().get().get(group);
        return offsets.values().stream().mapToLong(offset -> offset.lag().orElseThrow()).sum();
    }

    /** Each poll accepts the records of the one before. */
    private Void share() throws InterruptedException {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "group.id", group);
        try (var member = new KafkaShareConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            member.subscribe(List.of(topic));
            while (!isFinished) {
                ConsumerRecords<byte[], byte[]> polled = member.poll(POLL);
                if (!polled.isEmpty()) {
                    // Or the first member would use up the backlog before the last one has its partitions.
                    assigned.await();
                }
                for (ConsumerRecord<byte[], byte[]> record : polled) {
                    handle(record);
                }
            }
            member.commitSync();
        }
        return null;
    }

    private void handle(ConsumerRecord<byte[], byte[]> record) throws InterruptedException {
        int ms = workMsOf(record);
        if (ms > 0) {
            Thread.sleep(ms);
        }
        // Work that is done twice is no progress.
        if (record.deliveryCount().orElseThrow() > 1) {
            return;
        }
        if (producedPerSecond > 0) {
            latenciesMicros.recordValue((System.nanoTime() - ByteBuffer.wrap(record.value()).getLong()) / 1_000);
        }
        if (ms > 0) {
            workMs.add(ms);
        }
        records.increment();
    }

    /** Evenly distributed, and the same for a record whoever gets it. */
    private int workMsOf(ConsumerRecord<byte[], byte[]> record) {
        if (workMinMs == workMaxMs) {
            return workMinMs;
        }
        return new SplittableRandom(record.offset() << 16 | record.partition()).nextInt(workMinMs, workMaxMs + 1);
    }

    /** Unless it is following, reads the topic over and over: it is through a backlog sooner than a share group. */
    private Void consume() {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "group.id", group, "auto.offset.reset", "earliest");
        try (var member = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            member.subscribe(List.of(topic));
            Map<TopicPartition, Long> ends = Map.of();
            while (!isFinished) {
                ConsumerRecords<byte[], byte[]> polled = member.poll(POLL);
                records.add(polled.count());
                if (isFollowing) {
                    continue;
                }
                for (TopicPartition partition : polled.partitions()) {
                    if (!ends.containsKey(partition)) {
                        ends = member.endOffsets(member.assignment());
                    }
                    if (polled.nextOffsets().get(partition).offset() >= ends.get(partition)) {
                        member.seek(partition, 0);
                    }
                }
            }
        }
        return null;
    }

    /** An open loop: each record is sent when it is due, however long earlier ones take, and says when that was. */
    private Void produce() {
        // The default of 5 ms would be most of what is measured.
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "linger.ms", 0);
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            producer.partitionsFor(topic);
            for (long due = System.nanoTime(); !isFinished; due += 1_000_000_000L / producedPerSecond) {
                while (System.nanoTime() < due) {
                    LockSupport.parkNanos(due - System.nanoTime());
                }
                producer.send(new ProducerRecord<>(topic, ByteBuffer.allocate(RECORD_BYTES).putLong(due).array()));
            }
        }
        return null;
    }
}
