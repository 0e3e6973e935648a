package kafka.server;

import java.net.InetSocketAddress;
import java.util.Collection;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.common.test.PreboundSocketFactoryManager.NodePorts;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.image.loader.MetadataLoader;
import org.apache.kafka.metadata.properties.MetaPropertiesEnsemble;
import org.apache.kafka.server.ServerSocketFactory;
import vltava.MetadataStandIns;
import vltava.Node;
import vltava.NodeConfig;

/** The fixtures create one for each node, and pass it to the node's broker and controller. */
public class SharedServer {
    final Node node;
    private final MetaPropertiesEnsemble ensemble;

    public SharedServer(KafkaConfig config, MetaPropertiesEnsemble ensemble, Time time, Metrics metrics,
            CompletableFuture<Map<Integer, InetSocketAddress>> voters, Collection<InetSocketAddress> bootstrapServers,
            FaultHandlerFactory faultHandlers, ServerSocketFactory sockets) {
        Map<String, Integer> ports = sockets instanceof NodePorts reserved ? reserved.byListener() : new ConcurrentHashMap<>();
        this.node = new Node(new NodeConfig(config, ensemble.clusterId().orElseThrow(), voters, ports));
        this.ensemble = ensemble;
    }

    public MetaPropertiesEnsemble metaPropsEnsemble() {
        return ensemble;
    }

    public MetadataLoader loader() {
        return node.isRunning() ? new MetadataStandIns(node).loader() : null;
    }

    public void stopForBroker() {}

    public void stopForController() {}
}
