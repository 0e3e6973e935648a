import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.function.BiConsumer;
import java.util.function.Function;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.tools.ConfigCommand;
import org.apache.kafka.tools.consumer.group.ShareGroupCommand;
import org.springframework.kafka.core.DefaultShareConsumerFactory;
import org.springframework.kafka.listener.AcknowledgingShareConsumerAwareMessageListener;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.ContainerProperties.ShareAckMode;
import org.springframework.kafka.listener.ShareKafkaMessageListenerContainer;
import org.springframework.kafka.support.ShareAcknowledgment;

/**
 * Spring's listener container for share groups, in each of its modes of acknowledgement. Each scenario has a topic and a group of one
 * name. Arguments: Spring Kafka's version and the bootstrap servers.
 */
public final class SpringListeners extends Suite {
    private static final Duration PATIENCE = Duration.ofSeconds(60);
    private static final int JOBS = 60;

    /** What becomes of a job where the mode lets the listener decide. */
    private enum Job {
        GOOD, FAILS_ONCE, BAD;

        static Job of(ConsumerRecord<?, ?> record) {
            return at(record.offset());
        }

        static Job at(long offset) {
            return values()[(int) (offset % values().length)];
        }
    }

    private SpringListeners(String[] arguments) {
        super("share", "spring-kafka " + arguments[0], arguments[1]);
    }

    public static void main(String[] arguments) {
        SpringListeners all = new SpringListeners(arguments);
        all.run("listener container, implicit acknowledgement", all::implicit);
        all.run("listener container, explicit acknowledgement: failed records are released or rejected", all::explicit);
        all.run("listener container, manual acknowledgement: the listener accepts, releases and rejects", all::manual);
        all.end();
    }

    private void implicit() throws Exception {
        workOff(ShareAckMode.IMPLICIT, (record, acknowledgment) -> { }, job -> 1);
    }

    private void explicit() throws Exception {
        workOff(ShareAckMode.EXPLICIT, (record, acknowledgment) -> {
            if (outcome(record) != AcknowledgeType.ACCEPT) {
                throw new IllegalStateException("the job fails");
            }
        }, SpringListeners::deliveries);
    }

    private void manual() throws Exception {
        workOff(ShareAckMode.MANUAL, (record, acknowledgment) -> {
            switch (outcome(record)) {
                case RELEASE -> acknowledgment.release();
                case REJECT -> acknowledgment.reject();
                default -> acknowledgment.acknowledge();
            }
        }, SpringListeners::deliveries);
    }

    private static AcknowledgeType outcome(ConsumerRecord<?, ?> record) {
        return switch (Job.of(record)) {
            case GOOD -> AcknowledgeType.ACCEPT;
            case FAILS_ONCE -> record.deliveryCount().equals(Optional.of((short) 1)) ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT;
            case BAD -> AcknowledgeType.REJECT;
        };
    }

    private static int deliveries(Job job) {
        return job == Job.FAILS_ONCE ? 2 : 1;
    }

    /** Has a container with two consumers finish all jobs, and checks how often each was delivered. */
    private void workOff(ShareAckMode mode, BiConsumer<ConsumerRecord<String, String>, ShareAcknowledgment> listener,
            Function<Job, Integer> deliveries) throws Exception {
        String name = "spring-" + mode;
        prepare(name);
        List<String> expected = new ArrayList<>();
        for (int offset = 0; offset < JOBS; offset++) {
            for (int delivery = 1; delivery <= deliveries.apply(Job.at(offset)); delivery++) {
                expected.add("job " + offset + ":" + delivery);
            }
        }
        BlockingQueue<String> delivered = new LinkedBlockingQueue<>();
        ContainerProperties properties = new ContainerProperties(name);
        properties.setGroupId(name);
        properties.setShareAckMode(mode);
        properties.setMessageListener((AcknowledgingShareConsumerAwareMessageListener<String, String>) (record, acknowledgment, consumer) -> {
            delivered.add(record.value() + ":" + record.deliveryCount().orElseThrow());
            listener.accept(record, acknowledgment);
        });
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "fetch.max.wait.ms", 100);
        var consumers = new DefaultShareConsumerFactory<String, String>(settings, StringDeserializer::new, StringDeserializer::new);
        var container = new ShareKafkaMessageListenerContainer<String, String>(consumers, properties);
        container.setBeanName(name);
        container.setConcurrency(2);
        container.setShareConsumerRecordRecoverer((record, failure) -> outcome(record));
        List<String> seen = new ArrayList<>();
        container.start();
        try {
            while (seen.size() < expected.size()) {
                String next = delivered.poll(PATIENCE.toSeconds(), TimeUnit.SECONDS);
                if (next == null) {
                    throw new AssertionError("after " + PATIENCE + " only " + seen);
                }
                seen.add(next);
            }
            soon(() -> tool(ShareGroupCommand::main, "", "--describe", "--group", name).replaceAll(" +", " "),
                    found -> found.strip().endsWith(name + " 0 " + JOBS + " 0"));
        } finally {
            container.stop();
        }
        delivered.drainTo(seen);
        seen.sort(null);
        expected.sort(null);
        if (!seen.equals(expected)) {
            throw new AssertionError(seen + ", not " + expected);
        }
    }

    private void prepare(String name) throws Exception {
        tool(ConfigCommand::main, "", "--entity-type", "groups", "--entity-name", name, "--alter", "--add-config",
                "share.auto.offset.reset=earliest");
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", bootstrap))) {
            admin.createTopics(List.of(new NewTopic(name, 1, (short) 3))).all().get();
        }
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap);
        try (KafkaProducer<String, String> producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            List<Future<?>> sent = new ArrayList<>();
            for (int number = 0; number < JOBS; number++) {
                sent.add(producer.send(new ProducerRecord<>(name, "job " + number)));
            }
            for (Future<?> each : sent) {
                each.get();
            }
        }
    }
}
