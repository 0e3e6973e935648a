package org.apache.kafka.common.test;

import java.io.File;
import java.io.IOException;
import java.security.GeneralSecurityException;
import java.util.AbstractMap;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.common.network.ConnectionMode;
import org.apache.kafka.test.TestSslUtils.SslConfigsBuilder;

/** Generates a key only for a cluster that uses TLS, because that takes longer than most tests. */
public class SslManager {
    private final File trustStore;

    public SslManager() throws IOException {
        trustStore = File.createTempFile("truststore", ".jks");
    }

    public Map<String, Object> createSslConfig() {
        return new AbstractMap<>() {
            private Map<String, Object> generated;

            @Override
            public Set<Entry<String, Object>> entrySet() {
                if (generated == null) {
                    generated = build(new SslConfigsBuilder(ConnectionMode.SERVER).createNewTrustStore(trustStore));
                }
                return generated.entrySet();
            }
        };
    }

    public Map<String, Object> createClientSslConfig() {
        return build(new SslConfigsBuilder(ConnectionMode.CLIENT).useExistingTrustStore(trustStore));
    }

    /** The temporary directory ends with the JVM. */
    public void close() {}

    private static Map<String, Object> build(SslConfigsBuilder builder) {
        try {
            return builder.build();
        } catch (IOException | GeneralSecurityException error) {
            throw new IllegalStateException(error);
        }
    }
}
