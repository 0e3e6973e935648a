import java.time.Duration;
import java.time.Instant;
import java.util.Arrays;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** The reader that matrix.py describes. Like Streams and Connect, it waits until its position is the log end. */
public class Reader {
    public static void main(String[] arguments) {
        Map<TopicPartition, Long> ends = new HashMap<>();
        for (String log : Arrays.copyOfRange(arguments, 2, arguments.length)) {
            String[] fields = log.split(":");
            ends.put(new TopicPartition(fields[0], 0), Long.parseLong(fields[1]));
        }
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", arguments[0],
            "max.partition.fetch.bytes", arguments[1],
            "fetch.max.wait.ms", "100",
            "isolation.level", "read_committed",
            "auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.assign(ends.keySet());
            Map<TopicPartition, Long> positions = new HashMap<>();
            Instant deadline = Instant.now().plusSeconds(30);
            while (!positions.equals(ends) && Instant.now().isBefore(deadline)) {
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    String value = record.value() == null ? "" : HexFormat.of().formatHex(record.value());
                    System.out.println("record " + record.topic() + " " + record.offset() + " " + value);
                }
                ends.keySet().forEach(partition -> positions.put(partition, consumer.position(partition)));
            }
            positions.forEach((partition, position) -> System.out.println("position " + partition.topic() + " " + position));
        }
    }
}
