import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintWriter;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.time.Duration;
import java.util.Base64;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.function.Consumer;
import java.util.stream.Collectors;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.RetriableException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Calls the Java client on behalf of the chaos tool, from release 2.5 to the newest. tests/chaos/src/clients/session.rs defines the
 * protocol.
 */
public class Driver implements ConsumerRebalanceListener {
    private static final Duration POLL_TIMEOUT = Duration.ofMillis(200);
    /** These are names, because old releases lack one of the classes. */
    private static final Set<String> FENCING_ERRORS = Set.of("UnknownMemberIdException", "StaleMemberEpochException");

    /** Further commands, which only the newest release can compile. */
    interface Extension extends AutoCloseable {
        void execute(String command, List<String> args);

        @Override
        void close();
    }

    private final ConcurrentLinkedQueue<String> lines = new ConcurrentLinkedQueue<>();
    private String topic;
    private KafkaProducer<byte[], byte[]> producer;
    private KafkaConsumer<byte[], byte[]> consumer;
    private Extension extension;
    private boolean isStrict;

    public static void main(String[] args) throws IOException {
        var server = new ServerSocket(0, 64, InetAddress.getByName("127.0.0.1"));
        new Thread(() -> accept(server)).start();
        System.out.println(server.getLocalPort());
        System.in.readAllBytes();
        System.exit(0);
    }

    private static void accept(ServerSocket server) {
        try (server) {
            while (true) {
                var socket = server.accept();
                new Thread(() -> new Driver().serve(socket)).start();
            }
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private void serve(Socket socket) {
        try (socket) {
            socket.setTcpNoDelay(true);
            var output = new PrintWriter(socket.getOutputStream());
            new BufferedReader(new InputStreamReader(socket.getInputStream())).lines().forEach(line -> {
                var words = List.of(line.split(" "));
                try {
                    execute(words.get(0), words.subList(1, words.size()));
                    lines.add("ok");
                } catch (RetriableException error) {
                    lines.add("retriable " + error);
                } catch (KafkaException | IllegalStateException error) {
                    lines.add("failed " + error + (error.getCause() == null ? "" : ": " + error.getCause()));
                }
                while (!lines.isEmpty()) output.println(lines.remove().replace('\n', ' '));
                output.flush();
            });
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        } finally {
            if (producer != null) producer.close(Duration.ZERO);
            if (consumer != null) consumer.close();
            if (extension != null) extension.close();
        }
    }

    private void execute(String command, List<String> args) {
        switch (command) {
            case "open" -> open(args);
            case "assign" -> assign(args);
            case "attach" -> attach(args);
            case "administer" -> extension = administrator(config(args));
            case "strict" -> isStrict = true;
            case "send" -> send(args.get(0), new ProducerRecord<>(args.get(1), Integer.valueOf(args.get(2)), null, decode(args.get(3))));
            case "send-keyed" -> send(args.get(0), new ProducerRecord<>(args.get(1), decode(args.get(2)), decode(args.get(2))));
            case "flush" -> producer.flush();
            case "init" -> producer.initTransactions();
            case "begin" -> producer.beginTransaction();
            case "send-offsets" -> producer.sendOffsetsToTransaction(offsets(args), consumer.groupMetadata());
            case "commit" -> producer.commitTransaction();
            case "abort" -> producer.abortTransaction();
            case "poll" -> poll();
            case "commit-offsets" -> consumer.commitSync(offsets(args));
            case "fetch-offsets" -> {
                var partitions = args.stream().map(this::partition).collect(Collectors.toSet());
                var committed = consumer.committed(partitions);
                for (var partition : partitions) {
                    var found = committed.get(partition);
                    lines.add("offset " + partition.partition() + " " + (found == null ? -1 : found.offset()));
                }
            }
            case "rewind" -> {
                var partitions = consumer.assignment();
                var committed = consumer.committed(partitions);
                for (var partition : partitions) {
                    var found = committed.get(partition);
                    consumer.seek(partition, found == null ? 0 : found.offset());
                }
            }
            default -> {
                if (extension == null) throw new IllegalArgumentException("unknown command: " + command);
                extension.execute(command, args);
            }
        }
    }

    private Extension administrator(Map<String, Object> config) {
        Consumer<String> emit = lines::add;
        try {
            return (Extension) Class.forName("Administrator").getDeclaredConstructor(Map.class, Consumer.class).newInstance(config, emit);
        } catch (ReflectiveOperationException error) {
            throw new KafkaException(error);
        }
    }

    private static Map<String, Object> config(List<String> args) {
        var config = new HashMap<String, Object>();
        args.stream().skip(1).map(pair -> pair.split("=", 2)).forEach(pair -> config.put(pair[0], pair[1]));
        return config;
    }

    private void attach(List<String> args) {
        topic = args.get(0);
        consumer = new KafkaConsumer<>(config(args), new ByteArrayDeserializer(), new ByteArrayDeserializer());
    }

    private void assign(List<String> args) {
        var first = new TopicPartition(args.get(0), 0);
        attach(args);
        consumer.assign(List.of(first));
        consumer.seek(first, 0);
    }

    private void open(List<String> args) {
        topic = args.get(0);
        var config = config(args);
        if (config.containsKey("enable.idempotence")) {
            producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer());
        }
        if (config.containsKey("group.id")) {
            attach(args);
            consumer.subscribe(List.of(topic), this);
        }
    }

    private void poll() {
        try {
            for (var record : consumer.poll(POLL_TIMEOUT)) {
                lines.add("record " + record.partition() + " " + record.offset() + " " + Base64.getEncoder().encodeToString(record.value()));
            }
        } catch (KafkaException error) {
            if (isStrict || !FENCING_ERRORS.contains(error.getClass().getSimpleName())) throw error;
            // As with Kafka, a KIP-848 member throws these if it is fenced while it fetches its offsets. It then rejoins.
            System.err.println("poll: " + error);
        }
    }

    private static byte[] decode(String value) {
        return Base64.getDecoder().decode(value);
    }

    private void send(String number, ProducerRecord<byte[], byte[]> record) {
        producer.send(record, (metadata, error) ->
            lines.add(error == null ? "delivered " + number + " " + metadata.offset() : "undelivered " + number + " " + error));
    }

    private TopicPartition partition(String index) {
        return new TopicPartition(topic, Integer.parseInt(index));
    }

    private Map<TopicPartition, OffsetAndMetadata> offsets(List<String> args) {
        return args.stream().map(pair -> pair.split("="))
            .collect(Collectors.toMap(pair -> partition(pair[0]), pair -> new OffsetAndMetadata(Long.parseLong(pair[1]))));
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        partitions.forEach(partition -> lines.add("rebalanced " + partition.partition()));
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
        onPartitionsAssigned(partitions);
    }
}
