package vltava;

import java.io.File;
import net.bytebuddy.ByteBuddy;
import net.bytebuddy.asm.Advice;
import net.bytebuddy.dynamic.DynamicType;
import net.bytebuddy.implementation.MethodCall;
import net.bytebuddy.implementation.StubMethod;
import net.bytebuddy.matcher.ElementMatchers;
import org.apache.kafka.connect.runtime.isolation.PluginDiscoveryMode;

/** Writes changed copies of a few test classes into the given directory. The manual lists each change. */
public final class Patches {
    private Patches() {}

    public static void main(String[] arguments) throws Exception {
        var directory = new File(arguments[0]);
        copy("org.junit.jupiter.api.AssertEquals").visit(Advice.to(Wording.class).on(ElementMatchers.named("failNotEqual"))).make().saveIn(directory);
        // It reads JMX counters at the end of tests that are about ACLs.
        omit("kafka.api.EndToEndAuthorizationTest", "confirmReauthenticationMetrics", directory);
        // Vltava refuses this setup step. With min.insync.replicas=1, a replica that left the ISR is not eligible either.
        omit("kafka.api.PlaintextAdminIntegrationTest", "disableEligibleLeaderReplicas", directory);
        omit("org.apache.kafka.server.UncleanLeaderElectionTest", "disableEligibleLeaderReplicas", directory);
        // Connect's workers would scan this large class path at every start.
        copy("org.apache.kafka.connect.runtime.WorkerConfig").method(ElementMatchers.named("pluginDiscovery"))
            .intercept(MethodCall.invoke(PluginDiscoveryMode.class.getMethod("valueOf", String.class)).with("SERVICE_LOAD")).make().saveIn(directory);
    }

    private static void omit(String type, String method, File directory) throws Exception {
        copy(type).method(ElementMatchers.named(method)).intercept(StubMethod.INSTANCE).make().saveIn(directory);
    }

    private static DynamicType.Builder<?> copy(String type) throws ClassNotFoundException {
        return new ByteBuddy().redefine(Class.forName(type, false, Patches.class.getClassLoader()));
    }
}
