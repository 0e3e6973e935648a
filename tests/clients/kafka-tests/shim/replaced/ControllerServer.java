package kafka.server;

import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import kafka.network.SocketServer;
import kafka.raft.KafkaRaftManager;
import org.apache.kafka.controller.Controller;
import org.apache.kafka.metadata.KafkaConfigSchema;
import org.apache.kafka.metadata.bootstrap.BootstrapMetadata;
import vltava.MetadataStandIns;

public class ControllerServer implements VltavaServer {
    /** What each cluster was formatted with, by cluster ID. */
    static final Map<String, BootstrapMetadata> BOOTSTRAP_METADATA = new ConcurrentHashMap<>();

    private final SharedServer shared;

    public ControllerServer(SharedServer shared, KafkaConfigSchema schema, BootstrapMetadata metadata) {
        this.shared = shared;
        BOOTSTRAP_METADATA.put(clusterId(), metadata);
    }

    @Override
    public SharedServer sharedServer() {
        return shared;
    }

    @Override
    public void startup() {
        node().start();
    }

    /** Such a test would only fail after its client's timeout. */
    @Override
    public SocketServer socketServer() {
        throw new UnsupportedOperationException("controllers do not serve Kafka's protocol");
    }

    public CompletableFuture<Integer> socketServerFirstBoundPortFuture() {
        return CompletableFuture.completedFuture(node().config.port(config().controllerListenerNames().get(0)));
    }

    public Controller controller() {
        return new MetadataStandIns(node()).controller();
    }

    public KafkaRaftManager<?> raftManager() {
        return new MetadataStandIns(node()).raftManager();
    }
}
