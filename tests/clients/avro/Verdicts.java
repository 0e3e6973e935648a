import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.SplittableRandom;
import java.util.TreeMap;
import org.apache.avro.NameValidator;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;

/** Compares a registry with Avro's library: which schemas are valid, which are the same, and which are compatible. */
public final class Verdicts {
    private static final int VARIANTS = 10;
    private static final ObjectMapper JSON = new ObjectMapper();

    private final HttpClient http = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    private final Map<String, Integer> counts = new TreeMap<>();
    private final String url;
    private int differences;

    private Verdicts(String url) {
        this.url = url;
    }

    public static void main(String[] arguments) throws Exception {
        var verdicts = new Verdicts(arguments[0]);
        var random = new SplittableRandom(Long.parseLong(arguments[2]));
        System.out.println("seed " + arguments[2]);
        for (int index = 0; index < Integer.parseInt(arguments[1]); index++) {
            verdicts.compareSubject("/subjects/s" + index, random.split());
        }
        System.out.println(verdicts.counts + ", differences: " + verdicts.differences);
        var outcomes = List.of("valid true", "valid false", "compatible true", "compatible false");
        if (verdicts.differences > 0 || !verdicts.counts.keySet().containsAll(outcomes)) {
            System.exit(1);
        }
    }

    private void compareSubject(String subject, SplittableRandom random) throws Exception {
        long seed = random.nextLong();
        String oldText = new Generator(random).schema(seed);
        Schema writer = parse(oldText);
        JsonNode registration = post(subject + "/versions", oldText);
        expect("valid", writer != null, registration.has("id"), oldText + "\n" + registration);
        if (writer == null || !registration.has("id")) {
            return;
        }
        JsonNode again = post(subject + "/versions", writer.toString());
        expect("same id as printed by Java", true, registration.get("id").equals(again.get("id")), oldText + "\n" + writer);
        for (int variant = 0; variant < VARIANTS; variant++) {
            String newText = new Generator(random).schema(seed);
            Schema reader = parse(newText);
            if (reader != null && !newText.equals(oldText)) {
                JsonNode answer = post("/compatibility" + subject + "/versions/1?verbose=true", newText);
                Boolean verdict = answer.has("is_compatible") ? answer.get("is_compatible").asBoolean() : null;
                expect("compatible", canRead(reader, writer), verdict, oldText + "\n" + newText + "\n" + answer);
            }
        }
    }

    private void expect(String question, Boolean java, Boolean registry, String details) {
        counts.merge(question + " " + java, 1, Integer::sum);
        if (!java.equals(registry) && ++differences <= 10) {
            System.out.printf("%s: expected %s, but the registry says %s%n%s%n%n", question, java, registry, details);
        }
    }

    /** Returns null for an invalid schema. */
    private static Schema parse(String text) {
        try {
            return new Schema.Parser(NameValidator.STRICT_VALIDATOR).setValidateDefaults(true).parse(text);
        } catch (RuntimeException invalid) {
            return null;
        }
    }

    private static boolean canRead(Schema reader, Schema writer) {
        try {
            return SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getType()
                == SchemaCompatibility.SchemaCompatibilityType.COMPATIBLE;
        } catch (RuntimeException error) {
            if (String.valueOf(error.getMessage()).contains("matches multiple fields")) {
                return false;
            }
            throw error;
        }
    }

    private JsonNode post(String path, String schema) throws Exception {
        var request = HttpRequest.newBuilder(URI.create(url + path))
            .timeout(Duration.ofSeconds(60))
            .header("Content-Type", "application/json")
            .POST(HttpRequest.BodyPublishers.ofString(JSON.writeValueAsString(Map.of("schema", schema))))
            .build();
        for (int attempt = 0; ; attempt++) {
            var response = http.send(request, HttpResponse.BodyHandlers.ofString());
            if (response.statusCode() < 500) {
                return JSON.readTree(response.body());
            }
            if (attempt == 100) {
                throw new IllegalStateException(response.body());
            }
            Thread.sleep(100);
        }
    }

    /** Derives every choice from a seed and overrides a few at random, so that schemas of one seed resemble each other. */
    private static final class Generator {
        private static final List<String> PRIMITIVES =
            List.of("null", "boolean", "int", "long", "float", "double", "string", "bytes");
        private static final double MUTATION_RATE = 0.04;

        private final SplittableRandom mutations;
        private final List<String> usableNames = new ArrayList<>(List.of("int"));

        /** A type, and a value of it for use as a default. */
        private record Sample(Object type, Object value) {}

        Generator(SplittableRandom mutations) {
            this.mutations = mutations;
        }

        String schema(long seed) throws Exception {
            return JSON.writeValueAsString(record(new SplittableRandom(seed), "T", 3).type());
        }

        private int choose(SplittableRandom random, int count) {
            int choice = random.nextInt(count);
            return mutations.nextDouble() < MUTATION_RATE ? mutations.nextInt(count) : choice;
        }

        private Sample type(SplittableRandom random, String name, int depth) {
            int branches = choose(random, 6) - 2;
            Sample first = branch(random.split(), name, depth);
            if (branches < 1) {
                return first;
            }
            var union = new ArrayList<>(List.of(first.type()));
            for (int index = 1; index < branches; index++) {
                union.add(branch(random.split(), name + "u" + index, depth).type());
            }
            // A default may fit any branch, not only the first.
            if (choose(random, 3) == 0 && !union.contains("null")) {
                union.add(0, "null");
            }
            return new Sample(union, first.value());
        }

        private Sample branch(SplittableRandom random, String name, int depth) {
            return switch (choose(random, depth > 0 ? 11 : 7)) {
                case 0, 1, 2, 3 -> primitive(random);
                case 4 -> enumeration(random, name);
                case 5 -> {
                    var type = named(random, "fixed", name);
                    type.put("size", 1 + choose(random, 2));
                    yield new Sample(type, "x");
                }
                case 6 -> {
                    String items = usableNames.get(choose(random, usableNames.size()));
                    yield new Sample(Map.of("type", "array", "items", items), List.of());
                }
                case 7 -> new Sample(Map.of("type", "array", "items", type(random, name + "a", depth - 1).type()), List.of());
                case 8 -> {
                    Sample values = type(random, name + "m", depth - 1);
                    yield new Sample(Map.of("type", "map", "values", values.type()), Collections.singletonMap("k", values.value()));
                }
                default -> record(random, name, depth);
            };
        }

        private Sample primitive(SplittableRandom random) {
            String name = PRIMITIVES.get(choose(random, PRIMITIVES.size()));
            Object value = switch (name) {
                case "null" -> null;
                case "boolean" -> true;
                case "string", "bytes" -> "x";
                case "long" -> Long.MAX_VALUE;
                case "double" -> 1.5e30;
                default -> 1;
            };
            return new Sample(switch (choose(random, 5)) {
                case 0 -> Map.of("type", name);
                case 1 -> Map.of("type", name, "logicalType", "decimal", "precision", 5, "scale", choose(random, 3));
                case 2 -> Map.of("type", name, "logicalType", "timestamp-millis", "doc", "ignored");
                default -> name;
            }, value);
        }

        private Sample enumeration(SplittableRandom random, String name) {
            var type = named(random, "enum", name);
            type.put("symbols", List.of("A", "B", "C", "D").subList(choose(random, 2), 2 + choose(random, 3)));
            if (choose(random, 2) == 0) {
                type.put("default", choose(random, 20) == 0 ? "D" : "B");
            }
            return new Sample(type, "B");
        }

        private Sample record(SplittableRandom random, String name, int depth) {
            var type = named(random, "record", name);
            var fields = new ArrayList<>();
            var value = new HashMap<String, Object>();
            for (int index = 0; index < 3; index++) {
                var own = random.split();
                if (choose(own, 3) == 0) {
                    continue;
                }
                String fieldName = (choose(own, 200) == 0 ? "-" : "") + (choose(own, 4) == 0 ? "g" : "f") + index;
                Sample sample = type(own.split(), name + "f" + index, depth - 1);
                var field = new HashMap<>(Map.of("name", fieldName, "type", sample.type()));
                if (choose(own, 2) == 0) {
                    field.put("default", choose(own, 30) == 0 ? null : sample.value());
                }
                if (choose(own, 2) == 0) {
                    field.put("aliases", List.of((fieldName.startsWith("f") ? "g" : "f") + index));
                }
                fields.add(field);
                value.put(fieldName, sample.value());
            }
            type.put("fields", fields);
            return new Sample(type, value);
        }

        private Map<String, Object> named(SplittableRandom random, String kind, String baseName) {
            String namespace = List.of("", "a", "a.b").get(choose(random, 3));
            String name = baseName + (choose(random, 4) == 0 ? "X" : "");
            String fullName = namespace.isEmpty() ? name : namespace + "." + name;
            var type = new HashMap<String, Object>(Map.of("type", kind, "namespace", namespace));
            type.put("name", choose(random, 2) == 0 ? name : fullName);
            int alias = choose(random, 5);
            if (alias < 3) {
                type.put("aliases", List.of(List.of("", "a.", ".").get(alias) + baseName + (name.equals(baseName) ? "X" : "")));
            }
            // Within a namespace, Java may not find a type that has none. The registry is more tolerant.
            if (!namespace.isEmpty()) {
                usableNames.add(fullName);
            }
            return type;
        }
    }
}
