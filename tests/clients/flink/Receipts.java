import java.util.Arrays;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.sink.KafkaSinkBuilder;
import org.apache.flink.connector.kafka.sink.TransactionNamingStrategy;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.streaming.api.datastream.DataStream;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.util.ParameterTool;

/**
 * Copies the topic `payments` exactly once, into one topic for each way in which Flink names its transactions. Arguments: the
 * bootstrap servers, then Flink's options as `--NAME VALUE`.
 */
public final class Receipts {
    public static void main(String[] arguments) throws Exception {
        String servers = arguments[0];
        ParameterTool options = ParameterTool.fromArgs(Arrays.copyOfRange(arguments, 1, arguments.length));
        StreamExecutionEnvironment flink = StreamExecutionEnvironment.getExecutionEnvironment(options.getConfiguration());
        KafkaSource<String> source = KafkaSource.<String>builder()
                .setBootstrapServers(servers)
                .setTopics("payments")
                .setGroupId("receipts")
                .setValueOnlyDeserializer(new SimpleStringSchema())
                .build();
        DataStream<String> payments = flink.fromSource(source, WatermarkStrategy.noWatermarks(), "payments").uid("payments");
        for (TransactionNamingStrategy naming : TransactionNamingStrategy.values()) {
            String topic = naming.name().toLowerCase();
            payments.sinkTo(sink(servers, topic).setTransactionNamingStrategy(naming).build()).uid(topic);
        }
        flink.execute("receipts");
    }

    /** docs/developing/ecosystem.md shows this sink. */
    private static KafkaSinkBuilder<String> sink(String servers, String topic) {
        return KafkaSink.<String>builder()
                .setBootstrapServers(servers)
                .setRecordSerializer(KafkaRecordSerializationSchema.<String>builder()
                        .setTopic(topic)
                        .setValueSerializationSchema(new SimpleStringSchema())
                        .build())
                .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                .setTransactionalIdPrefix(topic + "-writer")
                .setProperty("transaction.timeout.ms", "900000");
    }
}
