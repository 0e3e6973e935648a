package vltava;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.extension.ConditionEvaluationResult;
import org.junit.jupiter.api.extension.ExecutionCondition;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.UniqueId;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;

/**
 * {@code Runner CLASS METHOD-PATTERN RESULTS} runs the tests that the results file lacks, and appends a line for each: its name,
 * outcome, seconds and reason, separated by tabs.
 */
public final class Runner implements TestExecutionListener, ExecutionCondition {
    /** Tells the caller that a test hung, and that another JVM must run the rest. */
    private static final int EXIT_HUNG = 75;
    private static final long TEST_SECONDS_MAX = 360;

    private static String methods;
    private static Path results;
    private static Set<String> finished;
    private static volatile long startedAt = System.nanoTime();

    public static void main(String[] arguments) throws IOException {
        methods = arguments[1];
        results = Path.of(arguments[2]);
        finished = Files.readAllLines(results).stream().map(line -> line.split("\t")[0]).collect(Collectors.toSet());
        ReusedKeys.install();
        new Thread(Runner::watch, "watchdog").start();
        var request = LauncherDiscoveryRequestBuilder.request().selectors(DiscoverySelectors.selectClass(arguments[0]))
            .configurationParameter("junit.jupiter.extensions.autodetection.enabled", "true")
            .configurationParameter("junit.jupiter.extensions.autodetection.include", "vltava.*");
        LauncherFactory.create().execute(request.build(), new Runner());
        // Failed tests can leave threads and shutdown hooks that never end.
        Runtime.getRuntime().halt(0);
    }

    /** JUnit's timeouts only interrupt, which does not end a read from a socket. */
    private static void watch() {
        while (seconds() < TEST_SECONDS_MAX) {
            org.apache.kafka.common.utils.Utils.sleep(1000);
        }
        record(CurrentTest.name, "failed", "no result after " + TEST_SECONDS_MAX + " s");
        Runtime.getRuntime().halt(EXIT_HUNG);
    }

    @Override
    public ConditionEvaluationResult evaluateExecutionCondition(ExtensionContext context) {
        boolean isSelected = context.getTestMethod().map(it -> it.getName().matches(methods)).orElse(true);
        boolean runs = isSelected && !finished.contains(name(UniqueId.parse(context.getUniqueId())));
        return runs ? ConditionEvaluationResult.enabled("") : ConditionEvaluationResult.disabled("");
    }

    @Override
    public void executionStarted(TestIdentifier test) {
        startedAt = System.nanoTime();
        CurrentTest.name = name(test.getUniqueIdObject());
        CurrentTest.LATE_FAILURES.clear();
        // Some classes share one cluster among their tests. Kafka's own servers cannot be detected.
        CurrentTest.usesCluster = System.getenv("VLTAVA_BIN") == null || ProcessHandle.current().children().findAny().isPresent();
        System.out.println("=== " + CurrentTest.name + ": " + test.getDisplayName());
    }

    @Override
    public void executionFinished(TestIdentifier test, TestExecutionResult result) {
        String name = name(test.getUniqueIdObject());
        ReusedKeys.NEXT.set(0);
        result.getThrowable().ifPresent(Throwable::printStackTrace);
        List<Throwable> causes = Stream.iterate(result.getThrowable().orElse(null), Objects::nonNull, Throwable::getCause).toList();
        Optional<Throwable> missing = causes.stream().filter(it -> it instanceof NeedsInternals || it instanceof NoSuchMethodError).findFirst();
        String late = CurrentTest.LATE_FAILURES.stream().sorted().collect(Collectors.joining("; "));
        // A panic or a signal takes precedence, so that an expected failure cannot hide it.
        if (late.matches("(?s).*ended with exit code 1\\d\\d.*")) {
            record(name, "failed", "a node crashed");
        } else if (result.getStatus() == TestExecutionResult.Status.ABORTED) {
            record(name, "skipped", causes.get(0).toString());
        } else if (missing.isPresent()) {
            record(name, "failed", "needs " + missing.get().getMessage().replaceAll(".*\\.(\\w+\\.[\\w$]+)\\(.*", "$1"));
        } else if (!causes.isEmpty()) {
            record(name, "failed", location(causes.get(0)) + causes.stream().map(Throwable::toString).collect(Collectors.joining(", caused by ")));
        } else if (test.isTest() && !late.isEmpty()) {
            record(name, "failed", late);
        } else if (test.isTest()) {
            record(name, CurrentTest.usesCluster ? "passed" : "skipped", CurrentTest.usesCluster ? "" : "it starts no cluster");
        }
    }

    private static String location(Throwable error) {
        return Stream.of(error.getStackTrace()).filter(frame -> frame.getClassName().endsWith("Test")).findFirst()
            .map(frame -> frame.getMethodName() + ":" + frame.getLineNumber() + ": ").orElse("");
    }

    /** For example, {@code kafka.api.SslConsumerTest.testSimpleConsumption#2}. */
    private static String name(UniqueId id) {
        return id.getSegments().stream().skip(1).map(it -> it.getValue().replaceAll("\\(.*", "")).collect(Collectors.joining(".")).replace(".#", "#");
    }

    private static long seconds() {
        return TimeUnit.NANOSECONDS.toSeconds(System.nanoTime() - startedAt);
    }

    private static synchronized void record(String name, String outcome, String reason) {
        String line = String.join("\t", name, outcome, Long.toString(seconds()), reason.replaceAll("[^ -~]+", " ")) + "\n";
        try {
            Files.writeString(results, line, StandardOpenOption.APPEND);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
