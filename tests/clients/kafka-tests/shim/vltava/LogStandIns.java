package vltava;

import java.io.File;
import java.util.Collection;
import java.util.Optional;
import java.util.Set;
import kafka.cluster.Partition;
import kafka.server.ReplicaManager;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.message.MetadataResponseData.MetadataResponsePartition;
import org.apache.kafka.common.requests.ListOffsetsRequest;
import org.apache.kafka.metadata.MetadataCache;
import org.apache.kafka.storage.internals.log.LogConfig;
import org.apache.kafka.storage.internals.log.LogManager;
import org.apache.kafka.storage.internals.log.UnifiedLog;
import scala.Option;
import scala.jdk.javaapi.OptionConverters;

/** The objects through which tests inspect a broker's replicas. They answer from DescribeLogDirs, ListOffsets and DescribeConfigs. */
public record LogStandIns(Node node) {
    public LogManager logManager() {
        return StandIn.of(LogManager.class, new Object() {
            Optional<UnifiedLog> getLog(TopicPartition id) {
                return log(id, false);
            }

            Optional<UnifiedLog> getLog(TopicPartition id, boolean isFuture) {
                return log(id, isFuture);
            }

            Collection<File> liveLogDirs() {
                return node.config.kafka.logDirs().stream().map(File::new).toList();
            }
        });
    }

    public ReplicaManager replicaManager() {
        return StandIn.of(ReplicaManager.class, new Object() {
            LogManager logManager() {
                return LogStandIns.this.logManager();
            }

            MetadataCache metadataCache() {
                return new MetadataStandIns(node).cache();
            }

            Option<UnifiedLog> localLog(TopicPartition id) {
                return OptionConverters.toScala(log(id, false));
            }

            Option<Partition> onlinePartition(TopicPartition id) {
                return localLog(id).map(log -> partition(id, log));
            }
        });
    }

    private Partition partition(TopicPartition id, UnifiedLog log) {
        return StandIn.of(Partition.class, new Object() {
            MetadataResponsePartition state() {
                return node.requests().partition(id.topic(), id.partition()).orElseThrow();
            }

            int getLeaderEpoch() {
                return state().leaderEpoch();
            }

            Option<Integer> leaderReplicaIdOpt() {
                return Option.apply(state().leaderId()).filter(leader -> leader >= 0);
            }

            Option<UnifiedLog> leaderLogIfLocal() {
                return Option.when(state().leaderId() == node.config.kafka.nodeId(), () -> log);
            }
        });
    }

    private Optional<UnifiedLog> log(TopicPartition id, boolean isFuture) {
        if (!node.isRunning()) {
            return Optional.empty();
        }
        return node.requests().replica(id, isFuture).map(replica -> StandIn.of(UnifiedLog.class, new Object() {
            File dir() {
                return new File(replica.directory(), id.toString());
            }

            long size() {
                return node.requests().replica(id, isFuture).orElseThrow().bytes();
            }

            long logStartOffset() {
                return node.requests().offset(id, ListOffsetsRequest.EARLIEST_TIMESTAMP);
            }

            long logEndOffset() {
                return node.requests().offset(id, ListOffsetsRequest.LATEST_TIMESTAMP);
            }

            LogConfig config() {
                return new LogConfig(node.requests().topicConfigs(id.topic(), false), Set.of());
            }
        }));
    }
}
