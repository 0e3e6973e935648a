package vltava;

import java.util.stream.Stream;
import org.apache.kafka.common.test.api.ClusterConfig;
import org.apache.kafka.common.test.api.Type;
import org.apache.kafka.common.test.junit.ClusterTestExtensions;
import org.apache.kafka.common.test.junit.RaftClusterInvocationContext;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.TestTemplateInvocationContext;
import org.junit.platform.commons.util.ReflectionUtils;

/** Runs a test only with separate controllers if it allows them, because Vltava cannot stop one role of a combined node. */
public final class OneClusterType extends ClusterTestExtensions {
    @Override
    public Stream<TestTemplateInvocationContext> provideTestTemplateInvocationContexts(ExtensionContext context) {
        return super.provideTestTemplateInvocationContexts(context)
            .filter(it -> !((Boolean) field(it, "isCombined") && ((ClusterConfig) field(it, "clusterConfig")).clusterTypes().contains(Type.KRAFT)));
    }

    private static Object field(TestTemplateInvocationContext context, String name) {
        return ReflectionUtils.tryToReadFieldValue(RaftClusterInvocationContext.class, name, (RaftClusterInvocationContext) context)
            .getOrThrow(IllegalStateException::new);
    }
}
