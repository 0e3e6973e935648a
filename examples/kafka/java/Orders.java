import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeoutException;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Produces three orders, then consumes them in a consumer group with at-least-once delivery. */
public class Orders {
    private static final List<String> ITEMS = List.of("tea", "milk", "bread");

    public static void main(String[] args) throws Exception {
        if (args.length != 2) {
            System.err.println("usage: Orders BOOTSTRAP_SERVERS TOPIC");
            System.exit(2);
        }
        System.setProperty("org.slf4j.simpleLogger.defaultLogLevel", "warn");
        produce(args[0], args[1]);
        consume(args[0], args[1]);
    }

    private static void produce(String servers, String topic) throws ExecutionException, InterruptedException {
        // acks=all and idempotence are this client's defaults.
        Map<String, Object> config = Map.of("bootstrap.servers", servers);
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            for (String item : ITEMS) {
                // get() reports a failed write. For throughput, use a callback instead of waiting for each record.
                producer.send(new ProducerRecord<>(topic, "alice", item)).get();
            }
        }
        System.out.printf("produced %d orders%n", ITEMS.size());
    }

    private static void consume(String servers, String topic) throws TimeoutException {
        Map<String, Object> config = Map.of(
                "bootstrap.servers", servers,
                "group.id", "billing",
                "group.protocol", "consumer",
                "auto.offset.reset", "earliest",
                "enable.auto.commit", false);
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            Instant deadline = Instant.now().plusSeconds(60);
            int consumed = 0;
            while (consumed < ITEMS.size()) {
                if (Instant.now().isAfter(deadline)) {
                    throw new TimeoutException("the orders did not arrive");
                }
                var records = consumer.poll(Duration.ofSeconds(1));
                for (var record : records) {
                    System.out.printf("offset %d: %s ordered %s%n", record.offset(), record.key(), record.value());
                }
                // Committing after processing means that a crash repeats an order instead of losing it.
                consumer.commitSync(records.nextOffsets());
                consumed += records.count();
            }
        }
    }
}
