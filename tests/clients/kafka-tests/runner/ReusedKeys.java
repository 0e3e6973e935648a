package vltava;

import java.io.IOException;
import java.io.ObjectInputStream;
import java.io.ObjectOutputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.security.GeneralSecurityException;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.security.KeyPairGeneratorSpi;
import java.security.Provider;
import java.security.SecureRandom;
import java.security.Security;
import java.util.concurrent.atomic.AtomicInteger;

/** Lets all tests share their RSA keys, whose generation would take most of a TLS test's time. */
public final class ReusedKeys extends KeyPairGeneratorSpi {
    /** The index of the next key. Each test begins at 0. */
    static final AtomicInteger NEXT = new AtomicInteger();
    private static final int KEYS = 32;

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
        Path file = Path.of(System.getProperty("vltava.keys"), bits + "-" + NEXT.getAndIncrement() % KEYS);
        try {
            if (!Files.exists(file)) {
                generateInto(file);
            }
            try (var input = new ObjectInputStream(Files.newInputStream(file))) {
                return (KeyPair) input.readObject();
            }
        } catch (IOException | GeneralSecurityException | ClassNotFoundException error) {
            throw new IllegalStateException(error);
        }
    }

    /** Other JVMs may read the file at any time. */
    private void generateInto(Path file) throws IOException, GeneralSecurityException {
        var generator = KeyPairGenerator.getInstance("RSA", "SunRsaSign");
        generator.initialize(bits);
        Path partial = Files.createTempFile(Files.createDirectories(file.getParent()), "partial", "");
        try (var output = new ObjectOutputStream(Files.newOutputStream(partial))) {
            output.writeObject(generator.generateKeyPair());
        }
        Files.move(partial, file, StandardCopyOption.ATOMIC_MOVE);
    }
}
