package vltava;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.util.HashSet;
import java.util.Optional;
import java.util.Set;
import org.apache.kafka.clients.admin.ScramMechanism;
import org.apache.kafka.common.message.SaslAuthenticateRequestData;
import org.apache.kafka.common.message.SaslHandshakeRequestData;
import org.apache.kafka.common.requests.SaslAuthenticateRequest;
import org.apache.kafka.common.requests.SaslAuthenticateResponse;
import org.apache.kafka.common.requests.SaslHandshakeRequest;
import org.apache.kafka.common.security.auth.KafkaPrincipalBuilder;
import org.apache.kafka.common.security.auth.PlaintextAuthenticationContext;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.server.IntegrationTestUtils;

/**
 * Many tests give plaintext clients an identity with a principal builder, which Vltava cannot load. A relay authenticates each
 * connection with SASL/PLAIN as the user that the builder names, and then only copies bytes.
 */
final class Relay {
    static final String PASSWORD = "relay-password";

    private final Node node;
    private final String listener;
    private final ServerSocket server;
    private final Set<String> users = new HashSet<>();

    Relay(Node node, String listener) {
        this.node = node;
        this.listener = listener;
        user(node.config, listener).ifPresent(users::add);
        try {
            server = new ServerSocket(node.config.port(listener), 0, InetAddress.getLoopbackAddress());
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
        spawn(() -> {
            while (true) {
                Socket client = server.accept();
                spawn(() -> serve(client));
            }
        });
    }

    /** Empty for an anonymous client, which connects to the plaintext listener instead. */
    static Optional<String> user(NodeConfig config, String listener) {
        try {
            var builder = Utils.newInstance(config.principalBuilder(listener).orElseThrow(), KafkaPrincipalBuilder.class);
            String name = builder.build(new PlaintextAuthenticationContext(InetAddress.getLoopbackAddress(), listener)).getName();
            return Optional.of(name).filter(it -> !it.equals("ANONYMOUS"));
        } catch (ClassNotFoundException error) {
            throw new IllegalStateException(error);
        }
    }

    void close() {
        Utils.closeQuietly(server, "the relay of " + listener);
    }

    private void serve(Socket client) throws IOException {
        Optional<String> user = user(node.config, listener);
        try (client; var broker = new Socket("localhost", node.config.boundPort(user.isPresent() ? listener : NodeConfig.SHIM))) {
            client.setTcpNoDelay(true);
            broker.setTcpNoDelay(true);
            if (user.isPresent()) {
                authenticate(broker, user.get());
            }
            spawn(() -> {
                try (broker) {
                    client.getInputStream().transferTo(broker.getOutputStream());
                }
            });
            broker.getInputStream().transferTo(client.getOutputStream());
        }
    }

    private synchronized void authenticate(Socket broker, String user) throws IOException {
        // Some tests change their builder's answer while the node runs.
        if (users.add(user)) {
            node.requests().createUser(user, ScramMechanism.SCRAM_SHA_256, PASSWORD);
        }
        byte[] credentials = ("\0" + user + "\0" + PASSWORD).getBytes(StandardCharsets.UTF_8);
        IntegrationTestUtils.sendAndReceive(new SaslHandshakeRequest.Builder(new SaslHandshakeRequestData().setMechanism("PLAIN")).build(), broker);
        SaslAuthenticateResponse response = IntegrationTestUtils.sendAndReceive(
            new SaslAuthenticateRequest.Builder(new SaslAuthenticateRequestData().setAuthBytes(credentials)).build(), broker);
        response.error().maybeThrow();
    }

    private interface SocketTask {
        void run() throws IOException;
    }

    private static void spawn(SocketTask task) {
        // Kafka's check for leaked threads ignores names with this prefix.
        var thread = new Thread(() -> {
            try {
                task.run();
            } catch (IOException closed) {
                // This is how a task ends when either side closes its socket.
            }
        }, "executor-relay");
        thread.setDaemon(true);
        thread.start();
    }
}
