package vltava;

import java.io.IOException;
import java.lang.reflect.Modifier;
import java.nio.charset.StandardCharsets;
import java.util.jar.JarFile;
import java.util.stream.Stream;

/** Prints the test classes of the given jars that use one of Kafka's cluster fixtures, themselves or in a superclass. */
public final class ClusterClasses {
    private ClusterClasses() {}

    public static void main(String[] jars) throws Exception {
        for (String path : jars) {
            try (var jar = new JarFile(path)) {
                for (String file : jar.stream().map(it -> it.getName()).filter(it -> it.endsWith("Test.class") && !it.contains("$")).toList()) {
                    var type = Class.forName(file.replace(".class", "").replace('/', '.'), false, ClusterClasses.class.getClassLoader());
                    if (!Modifier.isAbstract(type.getModifiers()) && usesFixture(type)) {
                        System.out.println(type.getName());
                    }
                }
            }
        }
    }

    private static boolean usesFixture(Class<?> type) throws IOException {
        try (var bytes = ClassLoader.getSystemResourceAsStream(type.getName().replace('.', '/') + ".class")) {
            var text = new String(bytes.readAllBytes(), StandardCharsets.ISO_8859_1);
            var fixtures = Stream.of("api/ClusterTest", "api/ClusterTemplate", "KafkaClusterTestKit", "QuorumTestHarness", "EmbeddedKafkaCluster", "EmbeddedConnect");
            return fixtures.anyMatch(text::contains) || (type.getSuperclass() != null && usesFixture(type.getSuperclass()));
        }
    }
}
