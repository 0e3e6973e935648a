package vltava;

import java.io.File;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.security.GeneralSecurityException;
import java.util.ArrayList;
import java.util.Base64;
import java.util.Collection;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.Properties;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import javax.crypto.EncryptedPrivateKeyInfo;
import javax.crypto.SecretKeyFactory;
import javax.crypto.spec.PBEKeySpec;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.Endpoint;
import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import scala.jdk.javaapi.CollectionConverters;

/** Turns a test's broker properties into a {@code server.properties} file. Whatever the test leaves unset has Vltava's default. */
public final class NodeConfig {
    /** The plaintext listener on which the stand-ins send their requests. */
    static final String SHIM = "SHIM";
    private static final String PRINCIPAL_BUILDER = "principal.builder.class";

    public final KafkaConfig kafka;
    public final String clusterId;
    private final CompletableFuture<Map<Integer, InetSocketAddress>> voters;
    private final Map<String, Integer> ports;
    private final Map<String, String> originals = new TreeMap<>();

    public NodeConfig(KafkaConfig kafka, String clusterId, CompletableFuture<Map<Integer, InetSocketAddress>> voters, Map<String, Integer> ports) {
        // Tests choose their request versions by this property, and only stable versions are part of the protocol.
        this.kafka = new KafkaConfig(kafka.originals(Map.of("unstable.api.versions.enable", "false")), false);
        this.clusterId = clusterId;
        this.voters = voters;
        this.ports = ports;
        kafka.originals().forEach((name, value) -> originals.put(name, text(value)));
        endpoints().filter(it -> it.port() != 0).forEach(it -> ports.put(it.listener(), it.port()));
    }

    /** The port to which clients connect. It stays the same across restarts. */
    public int port(String listener) {
        return ports.computeIfAbsent(listener, name -> Ports.next());
    }

    /** The port that the node binds, which is another one behind a relay. */
    int boundPort(String listener) {
        return port(relayedListeners().contains(listener) ? listener + " behind its relay" : listener);
    }

    boolean isBroker() {
        return originals.get("process.roles").contains("broker");
    }

    boolean hasAuthorizer() {
        return !originals.getOrDefault("authorizer.class.name", "").isEmpty();
    }

    List<String> directories() {
        return Stream.concat(kafka.logDirs().stream(), Stream.of(kafka.metadataLogDir())).toList();
    }

    Optional<String> principalBuilder(String listener) {
        return Optional.ofNullable(originals.getOrDefault(prefix(listener) + PRINCIPAL_BUILDER, originals.get(PRINCIPAL_BUILDER)));
    }

    List<String> relayedListeners() {
        return endpoints().filter(it -> it.securityProtocol() == SecurityProtocol.PLAINTEXT).map(Endpoint::listener)
            .filter(name -> !kafka.controllerListenerNames().contains(name) && principalBuilder(name).isPresent()).toList();
    }

    Properties properties() {
        var properties = new Properties();
        properties.putAll(originals);
        properties.put("cluster.id", clusterId);
        if (!voters.join().isEmpty()) {
            properties.put("controller.quorum.voters",
                text(voters.join().entrySet().stream().map(it -> it.getKey() + "@localhost:" + it.getValue().getPort()).toList()));
        }
        if (!isBroker()) {
            properties.put("log.dirs", kafka.metadataLogDir());
        }
        // Relative paths in the file would be resolved against its own directory.
        properties.computeIfPresent("log.dirs", (name, value) -> text(Stream.of(text(value).split(",")).map(it -> new File(it).getAbsolutePath()).toList()));
        if (hasAuthorizer()) {
            // The nodes and the stand-ins connect in plaintext.
            properties.merge("super.users", "User:ANONYMOUS", (own, added) -> own + ";" + added);
        }
        properties.put("metrics.anonymous.enable", "true");
        properties.computeIfPresent("ssl.keystore.key", (name, pem) -> decrypted(text(pem)));
        addListeners(properties);
        replacePlugins(properties);
        CurrentTest.settings().forEach((name, value) -> {
            if (value.isEmpty()) {
                properties.remove(name);
            } else {
                properties.put(name, value);
            }
        });
        return properties;
    }

    private void addListeners(Properties properties) {
        var endpoints = new ArrayList<>(endpoints().toList());
        for (String name : isBroker() ? List.of(SHIM, "GRPC", "HTTP") : List.of("HTTP")) {
            endpoints.add(new Endpoint(name, SecurityProtocol.PLAINTEXT, "localhost", 0));
        }
        var protocols = new TreeMap<>(Map.of("GRPC", SecurityProtocol.PLAINTEXT));
        endpoints.forEach(it -> protocols.put(it.listener(), it.securityProtocol()));
        kafka.controllerListenerNames().forEach(name -> protocols.put(name, SecurityProtocol.PLAINTEXT));
        for (String name : relayedListeners()) {
            protocols.put(name, SecurityProtocol.SASL_PLAINTEXT);
            properties.put(prefix(name) + "sasl.enabled.mechanisms", "PLAIN");
            Relay.user(this, name).ifPresent(user -> properties.put(prefix(name) + "sasl.server.users", user + ":" + Relay.PASSWORD));
        }
        var advertised = new TreeMap<String, String>();
        endpoints.forEach(it -> advertised.put(it.listener(), it.listener() + "://localhost:" + port(it.listener())));
        for (Endpoint it : CollectionConverters.asJava(kafka.effectiveAdvertisedBrokerListeners())) {
            if (it.port() != 0 && it.host() != null) {
                advertised.put(it.listener(), it.listener() + "://" + it.host() + ":" + it.port());
            }
        }
        properties.put("listeners", text(endpoints.stream().map(it -> it.listener() + "://localhost:" + boundPort(it.listener())).toList()));
        properties.put("advertised.listeners", text(advertised.values()));
        properties.put("listener.security.protocol.map", text(protocols.entrySet().stream().map(it -> it.getKey() + ":" + it.getValue()).toList()));
    }

    private void replacePlugins(Properties properties) {
        properties.keySet().removeIf(name -> name.toString().endsWith(PRINCIPAL_BUILDER));
        if (originals.getOrDefault("remote.log.storage.manager.class.name", "").endsWith("LocalTieredStorage")) {
            // These tests wait for events from that plugin's instances in their own JVM.
            throw new NeedsInternals("LocalTieredStorage");
        }
        if (Boolean.parseBoolean(originals.get("remote.log.storage.system.enable"))) {
            var store = new File(System.getProperty("java.io.tmpdir"), "store-" + clusterId);
            store.mkdirs();
            properties.put("remote.log.storage.url", "file://" + store);
        }
    }

    /** Vltava does not read encrypted keys in PEM, and its error asks for this conversion. */
    private String decrypted(String pem) {
        if (!pem.contains("ENCRYPTED")) {
            return pem;
        }
        try {
            var encrypted = new EncryptedPrivateKeyInfo(Base64.getMimeDecoder().decode(pem.replaceAll("-----.*?-----", "")));
            var password = new PBEKeySpec(originals.get("ssl.key.password").toCharArray());
            byte[] key = encrypted.getKeySpec(SecretKeyFactory.getInstance(encrypted.getAlgName()).generateSecret(password)).getEncoded();
            return "-----BEGIN %1$s-----\n%2$s\n-----END %1$s-----".formatted("PRIVATE KEY", Base64.getMimeEncoder().encodeToString(key));
        } catch (IOException | GeneralSecurityException error) {
            throw new IllegalStateException(error);
        }
    }

    private Stream<Endpoint> endpoints() {
        return CollectionConverters.asJava(kafka.listeners()).stream();
    }

    private static String prefix(String listener) {
        return "listener.name." + listener.toLowerCase(Locale.ROOT) + ".";
    }

    private static String text(Object value) {
        if (value instanceof Password password) {
            return password.value();
        }
        if (value instanceof Collection<?> items) {
            return items.stream().map(NodeConfig::text).collect(Collectors.joining(","));
        }
        return value instanceof Class<?> type ? type.getName() : String.valueOf(value);
    }
}
