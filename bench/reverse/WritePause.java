import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Prints the time from the last commit on the primary to the first one on the standby, after `reverse` has returned. */
public class WritePause {
    static final TopicPartition INPUT = new TopicPartition("orders", 0);

    /** Nearly always has an open transaction, which writes to three partitions in turn and commits a group's offset. */
    static class Application extends Thread {
        final Map<String, Object> config = new HashMap<>();
        final KafkaProducer<String, String> producer;
        final CountDownLatch warmup = new CountDownLatch(20);
        volatile long commits;
        volatile long firstCommitNanos;
        volatile long lastCommitNanos;
        volatile Exception failure;

        Application(int port) {
            setDaemon(true);
            config.putAll(Map.of("bootstrap.servers", "127.0.0.1:" + port, "transactional.id", "app", "group.id", "app"));
            producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
            producer.initTransactions();
        }

        @Override
        public void run() {
            try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
                while (true) {
                    producer.beginTransaction();
                    for (int partition = 0; partition < 3; partition++) {
                        producer.send(new ProducerRecord<>("orders", partition, null, "order"));
                        Thread.sleep(33);
                    }
                    producer.sendOffsetsToTransaction(Map.of(INPUT, new OffsetAndMetadata(commits + 1)), consumer.groupMetadata());
                    producer.commitTransaction();
                    lastCommitNanos = System.nanoTime();
                    if (++commits == 1) firstCommitNanos = lastCommitNanos;
                    warmup.countDown();
                }
            } catch (KafkaException | IllegalStateException | InterruptedException error) {
                // This is expected once its cluster has become the standby.
                failure = error;
            }
        }

        void warmUp() throws InterruptedException {
            start();
            if (!warmup.await(2, TimeUnit.MINUTES)) throw new IllegalStateException("it does not commit", failure);
        }

        long storedOffset() throws Exception {
            try (var admin = Admin.create(config)) {
                return admin.listConsumerGroupOffsets("app").partitionsToOffsetAndMetadata().get().get(INPUT).offset();
            }
        }
    }

    public static void main(String[] args) throws Exception {
        int[] ports = {Integer.parseInt(args[1]), Integer.parseInt(args[2])};
        // The gRPC ports follow the Kafka ports of all nodes.
        int nodes = Integer.parseInt(args[4]);
        var running = new Application(ports[0]);
        running.warmUp();
        for (int round = 0; round < Integer.parseInt(args[3]); round++) {
            int primary = ports[round % 2];
            int standby = ports[1 - round % 2];
            var next = new Application(standby);
            var command = new ProcessBuilder(args[0], "--server", "127.0.0.1:" + (standby + nodes), "mirror", "reverse", "" + primary,
                    "--primary-server", "127.0.0.1:" + (primary + nodes), "--as", "" + standby);
            if (command.inheritIO().redirectOutput(ProcessBuilder.Redirect.DISCARD).start().waitFor() != 0) System.exit(1);
            running.producer.close(Duration.ZERO);
            if (next.storedOffset() != running.commits) throw new IllegalStateException("the last commit was not copied");
            next.warmUp();
            System.out.printf("write pause: %.2f s%n", (next.firstCommitNanos - running.lastCommitNanos) / 1e9);
            running = next;
        }
    }
}
