import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.KeyQueryMetadata;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.KTable;
import org.apache.kafka.streams.kstream.Materialized;

/**
 * Joins orders with their customers by a foreign key, which makes the topology a loop. The source topics serve as changelogs. Prints
 * the host that can answer a query. Arguments: the bootstrap servers and a state directory.
 */
public final class TableJoin {
    public static void main(String[] arguments) throws InterruptedException {
        Properties config = new Properties();
        config.put("application.id", "table-join");
        config.put("bootstrap.servers", arguments[0]);
        config.put("state.dir", arguments[1]);
        config.put("group.protocol", "streams");
        config.put("group.instance.id", "only");
        // Only a label: nothing connects to it.
        config.put("application.server", "queries.invalid:80");
        config.put("topology.optimization", "all");
        config.put("num.stream.threads", 2);
        config.put("statestore.cache.max.bytes", 0);
        config.put("default.key.serde", Serdes.StringSerde.class);
        config.put("default.value.serde", Serdes.StringSerde.class);
        StreamsBuilder builder = new StreamsBuilder();
        KTable<String, String> orders = builder.table("orders", Materialized.as("order-store"));
        KTable<String, String> customers = builder.table("customers");
        orders.join(customers, customer -> customer, (String customer, String name) -> name).toStream().to("named-orders");
        KafkaStreams streams = new KafkaStreams(builder.build(config), config);
        Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
        streams.start();
        while (streams.state().isRunningOrRebalancing()) {
            KeyQueryMetadata metadata = streams.queryMetadataForKey("order-store", "order1", new StringSerializer());
            System.out.println("order1 is at " + (metadata == null ? null : metadata.activeHost().host()));
            Thread.sleep(500);
        }
    }
}
