package vltava;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.Socket;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Properties;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ScramCredentialInfo;
import org.apache.kafka.clients.admin.ScramMechanism;
import org.apache.kafka.clients.admin.UserScramCredentialUpsertion;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.message.*;
import org.apache.kafka.common.message.MetadataResponseData.MetadataResponsePartition;
import org.apache.kafka.common.message.MetadataResponseData.MetadataResponseTopic;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.requests.*;
import org.apache.kafka.server.IntegrationTestUtils;

/** Asks one broker for its own view. An admin client would choose the broker itself, and retry. */
record Requests(int port) {
    <T extends AbstractResponse> T send(AbstractRequest.Builder<?> request) {
        try (var socket = new Socket("localhost", port)) {
            socket.setTcpNoDelay(true);
            return IntegrationTestUtils.sendAndReceive(request.build(), socket);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    MetadataResponseData metadata() {
        return this.<MetadataResponse>send(MetadataRequest.Builder.allTopics()).data();
    }

    Optional<MetadataResponseTopic> topic(String name) {
        return Optional.ofNullable(metadata().topics().find(name));
    }

    Optional<MetadataResponsePartition> partition(String topic, int index) {
        return topic(topic).flatMap(it -> it.partitions().stream().filter(partition -> partition.partitionIndex() == index).findAny());
    }

    record Replica(String directory, long bytes) {}

    Optional<Replica> replica(TopicPartition id, boolean isFuture) {
        DescribeLogDirsResponse response = send(new DescribeLogDirsRequest.Builder(new DescribeLogDirsRequestData().setTopics(null)));
        return response.data().results().stream().flatMap(directory -> directory.topics().stream()
            .filter(topic -> topic.name().equals(id.topic()))
            .flatMap(topic -> topic.partitions().stream())
            .filter(it -> it.partitionIndex() == id.partition() && it.isFutureKey() == isFuture)
            .map(it -> new Replica(directory.logDir(), it.partitionSize()))).findAny();
    }

    /** With the replica ID for debugging, a follower answers too. */
    long offset(TopicPartition id, long timestamp) {
        var partition = new ListOffsetsRequestData.ListOffsetsPartition().setPartitionIndex(id.partition()).setTimestamp(timestamp);
        var topic = new ListOffsetsRequestData.ListOffsetsTopic().setName(id.topic()).setPartitions(List.of(partition));
        ListOffsetsResponse response = send(ListOffsetsRequest.Builder.forReplica((short) 7, ListOffsetsRequest.DEBUGGING_REPLICA_ID).setTargetTimes(List.of(topic)));
        var result = response.topics().get(0).partitions().get(0);
        Errors.forCode(result.errorCode()).maybeThrow();
        return result.offset();
    }

    /** With {@code onlyOwn}, defaults and inherited values are left out. */
    Properties topicConfigs(String topic, boolean onlyOwn) {
        var resource = new DescribeConfigsRequestData.DescribeConfigsResource().setResourceType(ConfigResource.Type.TOPIC.id())
            .setResourceName(topic).setConfigurationKeys(null);
        DescribeConfigsResponse response = send(new DescribeConfigsRequest.Builder(new DescribeConfigsRequestData().setResources(List.of(resource))));
        var configs = new Properties();
        response.data().results().get(0).configs().stream()
            .filter(it -> it.value() != null && (!onlyOwn || it.configSource() == DescribeConfigsResponse.ConfigSource.TOPIC_CONFIG.id()))
            .forEach(it -> configs.put(it.name(), it.value()));
        return configs;
    }

    boolean hasUser(String name, ScramMechanism mechanism) {
        DescribeUserScramCredentialsResponse response = send(new DescribeUserScramCredentialsRequest.Builder(new DescribeUserScramCredentialsRequestData()));
        return response.data().results().stream().filter(it -> it.user().equals(name))
            .flatMap(it -> it.credentialInfos().stream()).anyMatch(it -> it.mechanism() == mechanism.type());
    }

    void createUser(String name, ScramMechanism mechanism, String password) {
        try (var admin = Admin.create(Map.of("bootstrap.servers", "localhost:" + port))) {
            admin.alterUserScramCredentials(List.of(new UserScramCredentialUpsertion(name, new ScramCredentialInfo(mechanism, 4096), password))).all().get();
        } catch (ExecutionException | InterruptedException error) {
            throw new IllegalStateException(error);
        }
        Node.await("the broker knows the user " + name, () -> hasUser(name, mechanism));
    }
}
