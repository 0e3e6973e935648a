package kafka.server;

import java.time.Duration;
import java.util.Map;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.coordinator.group.GroupCoordinator;
import org.apache.kafka.metadata.BrokerState;
import org.apache.kafka.metadata.MetadataCache;
import org.apache.kafka.security.CredentialProvider;
import org.apache.kafka.storage.internals.log.LogManager;
import vltava.LogStandIns;
import vltava.SecurityStandIns;
import vltava.StandIn;

public interface KafkaBroker extends VltavaServer {
    MetadataCache metadataCache();

    default void shutdown(Duration timeout) {
        shutdown();
    }

    default boolean isShutdown() {
        return !node().isRunning();
    }

    default BrokerState brokerState() {
        return isShutdown() ? BrokerState.NOT_RUNNING : BrokerState.RUNNING;
    }

    default int boundPort(ListenerName listener) {
        return node().config.port(listener.value());
    }

    default LogManager logManager() {
        return new LogStandIns(node()).logManager();
    }

    default ReplicaManager replicaManager() {
        return new LogStandIns(node()).replicaManager();
    }

    default CredentialProvider credentialProvider() {
        return new SecurityStandIns(node()).credentialProvider();
    }

    default GroupCoordinator groupCoordinator() {
        return StandIn.of(GroupCoordinator.class, new Object() {
            /** The fixtures create the offsets topic with these configs. */
            Map<String, String> groupMetadataTopicConfigs() {
                return Map.of("cleanup.policy", "compact");
            }
        });
    }

    default KafkaApis dataPlaneRequestProcessor() {
        return StandIn.of(KafkaApis.class, new Object() {
            int brokerId() {
                return config().nodeId();
            }

            Object authorizerPlugin() {
                return KafkaBroker.this.authorizerPlugin();
            }

            MetadataCache metadataCache() {
                return KafkaBroker.this.metadataCache();
            }

            /** Makes the tools' tests try both group protocols. */
            boolean isConsumerGroupProtocolEnabled() {
                return true;
            }
        });
    }
}
