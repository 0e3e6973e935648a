import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Push BOOTSTRAP: prints a producer's instance id, and runs it and a consumer until the parent process exits. */
public class Push {
    public static void main(String[] args) throws Exception {
        ProcessHandle.current().parent().orElseThrow().onExit().thenRun(() -> System.exit(0));
        Map<String, Object> config = Map.of("bootstrap.servers", args[0], "client.id", "java", "group.id", "java");
        var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
        var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        System.out.println("instance " + producer.clientInstanceId(Duration.ofMinutes(1)));
        consumer.subscribe(List.of("orders"));
        while (true) {
            producer.send(new ProducerRecord<>("orders", "order")).get();
            consumer.poll(Duration.ofMillis(100));
            Thread.sleep(200);
        }
    }
}
