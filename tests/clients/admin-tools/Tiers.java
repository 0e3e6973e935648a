import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.tools.ConfigCommand;
import org.apache.kafka.tools.DeleteRecordsCommand;
import org.apache.kafka.tools.GetOffsetShell;
import org.apache.kafka.tools.TopicCommand;

/** Kafka's tools and clients on a topic whose older records are only in the remote store. Arguments: as for Moves. */
public final class Tiers extends Suite {
    private static final String TOPIC = "tiered";
    /** Each transaction takes ten offsets, with its marker. */
    private static final int RECORDS = 9;
    private final List<String> committed = new ArrayList<>();

    private Tiers(String version, String bootstrap) {
        super("admin-tools", "kafka-tools " + version, bootstrap);
    }

    public static void main(String[] arguments) {
        Tiers all = new Tiers(arguments[0], arguments[1]);
        all.run("tiered storage: get-offsets, delete-records and a consumer, across remote and local records", all::tiers);
        all.end();
    }

    private void tiers() throws Exception {
        tool(TopicCommand::main, "", "--create", "--topic", TOPIC, "--partitions", "1", "--config", "remote.storage.enable=true",
                "--config", "segment.bytes=1048576", "--config", "local.retention.ms=500");
        Map<String, Object> configs = Map.of("bootstrap.servers", bootstrap, "transactional.id", "tiers");
        try (var producer = new KafkaProducer<>(configs, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            write(producer, 0, 6);
            soonShows(() -> offset("earliest-local"), TOPIC + ":0:60");
            tool(ConfigCommand::main, "", "--alter", "--topic", TOPIC, "--add-config", "local.retention.ms=3600000");
            soonShows(() -> tool(ConfigCommand::main, "", "--describe", "--topic", TOPIC), "local.retention.ms=3600000");
            shows(offset("latest-tiered"), TOPIC + ":0:59");
            shows(offset("earliest-pending-upload"), TOPIC + ":0:60");
            write(producer, 6, 9);
        }
        shows(offset("earliest"), TOPIC + ":0:0");
        shows(offset("1"), TOPIC + ":0:0");
        read(committed);

        Path file = Files.createTempFile("offsets", ".json");
        try {
            Files.writeString(file, "{\"partitions\": [{\"topic\": \"tiered\", \"partition\": 0, \"offset\": 3}], \"version\": 1}");
            shows(tool(DeleteRecordsCommand::main, "", "--offset-json-file", file.toString()), "low_watermark: 3");
        } finally {
            Files.delete(file);
        }
        read(committed.subList(3, committed.size()));
    }

    private String offset(String time) throws Exception {
        return tool(GetOffsetShell::main, "", "--topic", TOPIC, "--time", time);
    }

    /** Every third transaction is aborted. */
    private void write(KafkaProducer<String, String> producer, int first, int end) {
        for (int transaction = first; transaction < end; transaction++) {
            List<String> keys = new ArrayList<>();
            producer.beginTransaction();
            for (int record = 0; record < RECORDS; record++) {
                keys.add(transaction + "." + record);
                producer.send(new ProducerRecord<>(TOPIC, keys.get(record), "x".repeat(40000)));
            }
            producer.flush();
            if (transaction % 3 == 1) {
                producer.abortTransaction();
            } else {
                producer.commitTransaction();
                committed.addAll(keys);
            }
        }
    }

    private void read(List<String> expected) {
        Map<String, Object> configs = Map.of("bootstrap.servers", bootstrap, "isolation.level", "read_committed");
        try (var consumer = new KafkaConsumer<>(configs, new StringDeserializer(), new StringDeserializer())) {
            List<TopicPartition> partitions = List.of(new TopicPartition(TOPIC, 0));
            consumer.assign(partitions);
            consumer.seekToBeginning(partitions);
            List<String> keys = new ArrayList<>();
            for (Instant end = Instant.now().plusSeconds(60); keys.size() < expected.size() && Instant.now().isBefore(end); ) {
                consumer.poll(Duration.ofMillis(200)).forEach(record -> keys.add(record.key()));
            }
            if (!keys.equals(expected)) {
                throw new AssertionError("read " + keys + ", not " + expected);
            }
        }
    }
}
