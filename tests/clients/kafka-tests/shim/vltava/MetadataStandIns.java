package vltava;

import java.util.Collection;
import java.util.Map;
import java.util.Optional;
import java.util.Properties;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Collectors;
import kafka.network.SocketServer;
import kafka.raft.KafkaRaftManager;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.controller.Controller;
import org.apache.kafka.controller.ControllerRequestContext;
import org.apache.kafka.controller.ResultOrError;
import org.apache.kafka.image.loader.MetadataLoader;
import org.apache.kafka.metadata.KRaftMetadataCache;
import org.apache.kafka.metadata.LeaderAndIsr;
import org.apache.kafka.metadata.LeaderRecoveryState;
import org.apache.kafka.raft.LogOffsetMetadata;
import org.apache.kafka.raft.RaftLog;

/** The objects through which tests wait for metadata. They answer from a node's Metadata responses and its metrics. */
public record MetadataStandIns(Node node) {
    public KRaftMetadataCache cache() {
        return StandIn.of(KRaftMetadataCache.class, new Object() {
            boolean contains(String topic) {
                return node.requests().topic(topic).isPresent();
            }

            boolean hasAliveBroker(int id) {
                return node.requests().metadata().brokers().find(id) != null;
            }

            Optional<Integer> numPartitions(String topic) {
                return node.requests().topic(topic).map(it -> it.partitions().size());
            }

            Optional<LeaderAndIsr> getLeaderAndIsr(String topic, int index) {
                return node.requests().partition(topic, index)
                    .map(it -> new LeaderAndIsr(it.leaderId(), it.leaderEpoch(), it.isrNodes(), LeaderRecoveryState.RECOVERED, -1));
            }

            Optional<org.apache.kafka.common.Node> getAliveBrokerNode(int id, ListenerName listener) {
                return Optional.ofNullable(node.requests(listener.value()).metadata().brokers().find(id))
                    .map(it -> new org.apache.kafka.common.Node(id, it.host(), it.port(), it.rack()));
            }

            Optional<org.apache.kafka.common.Node> getPartitionLeaderEndpoint(String topic, int index, ListenerName listener) {
                return getLeaderAndIsr(topic, index).map(it -> getAliveBrokerNode(it.leader(), listener).orElse(org.apache.kafka.common.Node.noNode()));
            }

            Map<Integer, org.apache.kafka.common.Node> getPartitionReplicaEndpoints(TopicPartition id, ListenerName listener) {
                return node.requests().partition(id.topic(), id.partition()).stream().flatMap(it -> it.replicaNodes().stream())
                    .flatMap(replica -> getAliveBrokerNode(replica, listener).stream()).collect(Collectors.toMap(it -> it.id(), it -> it));
            }

            Properties topicConfig(String topic) {
                return node.requests().topicConfigs(topic, true);
            }
        });
    }

    public Controller controller() {
        return StandIn.of(Controller.class, new Object() {
            boolean isActive() {
                return node.isRunning() && node.metric("vltava_controller_active") == 1;
            }

            CompletableFuture<Void> waitForReadyBrokers(int count) {
                Node.await(count + " brokers are ready", () -> node.requests().metadata().brokers().size() >= count);
                return CompletableFuture.completedFuture(null);
            }

            CompletableFuture<Map<String, Uuid>> findAllTopicIds(ControllerRequestContext context) {
                var topics = node.requests().metadata().topics().stream();
                return CompletableFuture.completedFuture(topics.collect(Collectors.toMap(it -> it.name(), it -> it.topicId())));
            }

            CompletableFuture<Map<String, ResultOrError<Uuid>>> findTopicIds(ControllerRequestContext context, Collection<String> names) {
                return findAllTopicIds(context).thenApply(ids -> names.stream().collect(Collectors.toMap(it -> it, it -> ResultOrError.of(ids.get(it)))));
            }
        });
    }

    public KafkaRaftManager<?> raftManager() {
        return StandIn.of(KafkaRaftManager.class, new Object() {
            RaftLog raftLog() {
                return StandIn.of(RaftLog.class, new Object() {
                    LogOffsetMetadata endOffset() {
                        return new LogOffsetMetadata(node.metric("vltava_controller_metadata_offset"));
                    }
                });
            }
        });
    }

    public MetadataLoader loader() {
        return StandIn.of(MetadataLoader.class, new Object() {
            long lastAppliedOffset() {
                return node.metric("vltava_broker_metadata_offset") - 1;
            }
        });
    }

    public SocketServer socketServer() {
        return StandIn.of(SocketServer.class, new Object() {
            int boundPort(ListenerName listener) {
                return node.config.port(listener.value());
            }
        });
    }
}
