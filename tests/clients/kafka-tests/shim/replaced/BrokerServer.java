package kafka.server;

import org.apache.kafka.metadata.KRaftMetadataCache;
import vltava.MetadataStandIns;
import vltava.SecurityStandIns;

public class BrokerServer implements KafkaBroker {
    private final SharedServer shared;

    public BrokerServer(SharedServer shared) {
        this.shared = shared;
    }

    @Override
    public SharedServer sharedServer() {
        return shared;
    }

    @Override
    public void startup() {
        node().start();
        new SecurityStandIns(node()).createBootstrapUsers(ControllerServer.BOOTSTRAP_METADATA.get(clusterId()));
    }

    @Override
    public KRaftMetadataCache metadataCache() {
        return new MetadataStandIns(node()).cache();
    }
}
