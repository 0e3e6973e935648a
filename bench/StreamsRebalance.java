import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Random;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.Topology;
import org.apache.kafka.streams.processor.api.Processor;
import org.apache.kafka.streams.processor.api.ProcessorContext;
import org.apache.kafka.streams.processor.api.Record;
import org.apache.kafka.streams.state.Stores;

/**
 * A third instance joins two others and leaves again, on each cluster in turn. Prints the seconds until every instance runs its share
 * of the tasks, whose stores are empty. Arguments: the repetitions, a state directory, and each cluster's bootstrap servers.
 */
public final class StreamsRebalance {
    private static final int TASKS = 12;
    private static final int KAFKA_HEARTBEAT_MS = 5_000;
    private static final double TIMEOUT_SECONDS = 120;

    /** A processor is initialized once its task is restored, and closed when the task is revoked. */
    private record TaskCounter(AtomicInteger running) implements Processor<String, String, Void, Void> {
        @Override
        public void init(ProcessorContext<Void, Void> context) {
            running.incrementAndGet();
        }

        @Override
        public void process(Record<String, String> record) {}

        @Override
        public void close() {
            running.decrementAndGet();
        }
    }

    private record Instance(KafkaStreams streams, AtomicInteger running) {}

    private record Application(String servers, Instance first, Instance second) {}

    public static void main(String[] arguments) {
        try {
            measure(Integer.parseInt(arguments[0]), arguments[1], List.of(arguments).subList(2, arguments.length));
            System.exit(0);
        } catch (Exception error) {
            error.printStackTrace();
            System.exit(1);
        }
    }

    private static void measure(int repetitions, String state, List<String> clusters) throws Exception {
        List<Application> applications = new ArrayList<>();
        for (String servers : clusters) {
            try (Admin admin = Admin.create(Map.of("bootstrap.servers", servers))) {
                admin.createTopics(List.of(new NewTopic("input", TASKS, (short) 1))).all().get();
            }
            Application application = new Application(servers, start(servers, state), start(servers, state));
            secondsUntilBalanced(System.nanoTime(), application.first, application.second);
            applications.add(application);
        }
        Random random = new Random();
        // Round 0 warms up. The pauses make each event independent of the heartbeats' phase.
        for (int round = 0; round <= repetitions; round++) {
            for (Application application : applications) {
                Thread.sleep(random.nextInt(KAFKA_HEARTBEAT_MS));
                long begin = System.nanoTime();
                Instance third = start(application.servers, state);
                double join = secondsUntilBalanced(begin, application.first, application.second, third);
                Thread.sleep(random.nextInt(KAFKA_HEARTBEAT_MS));
                begin = System.nanoTime();
                CompletableFuture<Void> closed = CompletableFuture.runAsync(third.streams::close);
                double leave = secondsUntilBalanced(begin, application.first, application.second);
                closed.get();
                if (round > 0) {
                    System.out.println(application.servers + " join " + join);
                    System.out.println(application.servers + " leave " + leave);
                }
            }
        }
    }

    private static Instance start(String servers, String state) {
        Properties config = new Properties();
        config.put("application.id", "rebalance");
        config.put("bootstrap.servers", servers);
        config.put("group.protocol", "streams");
        config.put("num.stream.threads", 2);
        config.put("state.dir", state + "/" + UUID.randomUUID());
        config.put("default.key.serde", Serdes.StringSerde.class);
        config.put("default.value.serde", Serdes.StringSerde.class);
        AtomicInteger running = new AtomicInteger();
        Topology topology = new Topology()
                .addSource("source", "input")
                .addProcessor("counter", () -> new TaskCounter(running), "source")
                .addStateStore(Stores.keyValueStoreBuilder(Stores.inMemoryKeyValueStore("store"), Serdes.String(), Serdes.String()), "counter");
        KafkaStreams streams = new KafkaStreams(topology, config);
        streams.start();
        return new Instance(streams, running);
    }

    private static double secondsUntilBalanced(long begin, Instance... instances) throws InterruptedException {
        while (true) {
            double seconds = (System.nanoTime() - begin) / 1e9;
            if (List.of(instances).stream().allMatch(instance -> instance.running.get() == TASKS / instances.length)) {
                return seconds;
            }
            if (seconds > TIMEOUT_SECONDS) {
                throw new IllegalStateException("the tasks are not balanced: " + List.of(instances));
            }
            Thread.sleep(5);
        }
    }
}
