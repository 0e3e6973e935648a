package vltava;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CopyOnWriteArraySet;
import java.util.regex.Pattern;

/** What the runner and the shim tell each other. A JVM runs one test at a time. */
public final class CurrentTest {
    static volatile String name = "";
    static volatile boolean usesCluster;
    static final Set<String> LATE_FAILURES = new CopyOnWriteArraySet<>();

    private CurrentTest() {}

    /** Fails the test when it ends. The fixtures swallow exceptions while they stop a cluster. */
    static void failLater(String reason) {
        LATE_FAILURES.add(reason);
    }

    /** The broker properties that the file {@code settings} has for this test. */
    static Map<String, String> settings() {
        var settings = new HashMap<String, String>();
        try {
            for (String line : Files.readAllLines(Path.of(System.getProperty("vltava.settings")))) {
                String[] fields = line.split(" +|=", 3);
                if (!line.isBlank() && !line.startsWith("#") && Pattern.compile(fields[0]).matcher(name).find()) {
                    settings.put(fields[1], fields[2]);
                }
            }
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
        return settings;
    }
}
