package vltava;

import java.security.GeneralSecurityException;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.security.KeyPairGeneratorSpi;
import java.security.Provider;
import java.security.SecureRandom;
import java.security.Security;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;

/** Lets the tests of a class share their RSA keys, whose generation would take most of a TLS test's time. */
public final class ReusedKeys extends KeyPairGeneratorSpi {
    /** The index of the next key. The keys within one test differ. */
    static final AtomicInteger NEXT = new AtomicInteger();
    private static final Map<String, KeyPair> KEYS = new ConcurrentHashMap<>();

    private int bits = 2048;

    static void install() {
        var provider = new Provider("ReusedKeys", "1", "") {};
        provider.put("KeyPairGenerator.RSA", ReusedKeys.class.getName());
        Security.insertProviderAt(provider, 1);
    }

    @Override
    public void initialize(int size, SecureRandom random) {
        bits = size;
    }

    @Override
    public KeyPair generateKeyPair() {
        return KEYS.computeIfAbsent(bits + "/" + NEXT.getAndIncrement(), name -> {
            try {
                var generator = KeyPairGenerator.getInstance("RSA", "SunRsaSign");
                generator.initialize(bits);
                return generator.generateKeyPair();
            } catch (GeneralSecurityException error) {
                throw new IllegalStateException(error);
            }
        });
    }
}
