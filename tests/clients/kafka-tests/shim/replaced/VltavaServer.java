package kafka.server;

import kafka.network.SocketServer;
import org.apache.kafka.common.internals.Plugin;
import org.apache.kafka.server.authorizer.Authorizer;
import scala.Option;
import vltava.MetadataStandIns;
import vltava.Node;
import vltava.SecurityStandIns;

/** What brokers and controllers have in common. A test that calls a missing method gets a linkage error that names it. */
public interface VltavaServer {
    SharedServer sharedServer();

    void startup();

    default Node node() {
        return sharedServer().node;
    }

    default KafkaConfig config() {
        return node().config.kafka;
    }

    default String clusterId() {
        return node().config.clusterId;
    }

    default void shutdown() {
        node().stop();
    }

    /** {@link #shutdown} has already waited. */
    default void awaitShutdown() {}

    default SocketServer socketServer() {
        return new MetadataStandIns(node()).socketServer();
    }

    default Option<Plugin<Authorizer>> authorizerPlugin() {
        return new SecurityStandIns(node()).authorizerPlugin();
    }
}
