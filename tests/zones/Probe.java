import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.Arrays;
import java.util.Properties;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The Java probe; clients.py describes the interface. */
public class Probe {
    public static void main(String[] args) {
        var config = new Properties();
        config.put("bootstrap.servers", args[1]);
        Arrays.stream(args).skip(4).map(setting -> setting.split("=")).forEach(pair -> config.put(pair[0], pair[1]));
        if (args[0].equals("produce")) {
            produce(config, args[2]);
        } else {
            consume(config, args[2], Integer.parseInt(args[3]));
        }
    }

    static void produce(Properties config, String topic) {
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            new BufferedReader(new InputStreamReader(System.in)).lines().forEach(line -> {
                var fields = line.split(" ");
                var record = new ProducerRecord<String, String>(topic, Integer.valueOf(fields[0]), null, fields[1]);
                producer.send(record, (metadata, error) -> {
                    if (error != null) {
                        error.printStackTrace();
                        System.exit(1);
                    }
                });
            });
        }
    }

    static void consume(Properties config, String topic, int count) {
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            var partitions = IntStream.range(0, count).mapToObj(index -> new TopicPartition(topic, index)).toList();
            consumer.assign(partitions);
            partitions.forEach(partition -> consumer.seek(partition, 0));
            while (true) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    System.out.println(record.partition() + " " + record.offset() + " " + record.value());
                }
            }
        }
    }
}
