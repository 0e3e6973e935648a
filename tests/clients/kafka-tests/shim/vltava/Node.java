package vltava;

import java.io.File;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.URL;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;
import org.apache.kafka.common.utils.Utils;

/** The Vltava process that runs in place of a Kafka server. */
public final class Node {
    private static final long TIMEOUT_SECONDS = 60;
    private static final int ENDED_BY_SIGTERM = 128 + 15;
    private static final List<Node> STARTED = new CopyOnWriteArrayList<>();

    public final NodeConfig config;
    private volatile Process process;
    private boolean hasBeenReady;
    private List<Relay> relays = List.of();

    public Node(NodeConfig config) {
        this.config = config;
    }

    /** Returns when the node is ready. A node with both roles is started by whichever of them comes first. */
    public synchronized void start() {
        if (isRunning()) {
            return;
        }
        try {
            Path file = Files.createTempFile("node", ".properties");
            try (var writer = Files.newBufferedWriter(file)) {
                config.properties().store(writer, null);
            }
            removeKafkasFormatFiles();
            var command = new ProcessBuilder(System.getenv("VLTAVA_BIN"), "server", "--config", file.toString());
            Optional.ofNullable(System.getProperty("java.security.auth.login.config"))
                .ifPresent(jaas -> command.environment().put("KAFKA_OPTS", "-Djava.security.auth.login.config=" + jaas));
            Optional.ofNullable(System.getProperty("java.security.krb5.conf")).ifPresent(it -> command.environment().put("KRB5_CONFIG", it));
            process = command.redirectOutput(ProcessBuilder.Redirect.INHERIT).redirectErrorStream(true).start();
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
        hasBeenReady = false;
        STARTED.add(this);
        CurrentTest.usesCluster = true;
        await(this + " is ready", () -> !process.isAlive() || get("/health/ready").isPresent());
        if (!process.isAlive()) {
            throw new IllegalStateException(this + " did not start: exit code " + process.exitValue());
        }
        hasBeenReady = true;
        relays = config.relayedListeners().stream().map(listener -> new Relay(this, listener)).toList();
    }

    /** Sends SIGTERM, as an operator would. A node that hangs or has crashed fails the test. */
    public synchronized void stop() {
        if (!STARTED.remove(this)) {
            return;
        }
        process.destroy();
        try {
            await(this + " has stopped", () -> !process.isAlive());
            // A test that gives up during a start can send the signal before the process handles it.
            boolean isStartAborted = !hasBeenReady && process.exitValue() == ENDED_BY_SIGTERM;
            if (process.exitValue() != 0 && !isStartAborted) {
                CurrentTest.failLater(this + " ended with exit code " + process.exitValue());
            }
        } finally {
            process.destroyForcibly();
            relays.forEach(Relay::close);
        }
    }

    public boolean isRunning() {
        return process != null && process.isAlive();
    }

    /** The running brokers of this node's cluster. */
    List<Node> brokers() {
        return STARTED.stream().filter(it -> it.isRunning() && it.config.isBroker() && it.config.clusterId.equals(config.clusterId)).toList();
    }

    Requests requests() {
        return requests(NodeConfig.SHIM);
    }

    /** A running broker answers for a stopped one, and for a controller, which does not speak Kafka's protocol. */
    Requests requests(String listener) {
        Node broker = config.isBroker() && isRunning() ? this : brokers().stream().findFirst()
            .orElseThrow(() -> new NeedsInternals("the metadata of a cluster without a running broker"));
        return new Requests(broker.config.port(listener));
    }

    long metric(String name) {
        String line = get("/metrics").orElseThrow().lines().filter(it -> it.startsWith(name + " ")).findAny().orElseThrow();
        return (long) Double.parseDouble(line.substring(name.length()));
    }

    static void await(String what, BooleanSupplier condition) {
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(TIMEOUT_SECONDS);
        while (!condition.getAsBoolean()) {
            if (System.nanoTime() > deadline || Thread.currentThread().isInterrupted()) {
                String message = "timed out waiting until " + what;
                CurrentTest.failLater(message);
                throw new AssertionError(message);
            }
            Utils.sleep(40);
        }
    }

    /** Empty unless the response has a success status. */
    private Optional<String> get(String path) {
        try (var body = new URL("http", "localhost", config.port("HTTP"), path).openStream()) {
            return Optional.of(new String(body.readAllBytes(), StandardCharsets.UTF_8));
        } catch (IOException notReady) {
            return Optional.empty();
        }
    }

    /** The fixtures format each directory for Kafka, and Vltava refuses to start in such a directory. */
    private void removeKafkasFormatFiles() throws IOException {
        for (String directory : config.directories()) {
            for (String name : List.of("meta.properties", "bootstrap.checkpoint", "__cluster_metadata-0")) {
                Utils.delete(new File(directory, name));
            }
        }
    }

    @Override
    public String toString() {
        return "node " + config.kafka.nodeId();
    }
}
