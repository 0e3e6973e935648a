// Usage: PubSub ADDRESS publish TOPIC, or PubSub ADDRESS subscribe TOPIC GROUP
import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.SECONDS;

import com.google.protobuf.ByteString;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.StatusException;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.util.UUID;
import vltava.pubsub.v1.Join;
import vltava.pubsub.v1.PubSubGrpc;
import vltava.pubsub.v1.PubSubGrpc.PubSubBlockingV2Stub;
import vltava.pubsub.v1.PublishRequest;
import vltava.pubsub.v1.PublishResponse;
import vltava.pubsub.v1.Record; // With a wildcard import, it would clash with java.lang.Record.
import vltava.pubsub.v1.SubscribeRequest;

public class PubSub {
  static void backOff(StatusException error) throws StatusException, InterruptedException {
    switch (error.getStatus().getCode()) {
      case UNAVAILABLE, ABORTED, DEADLINE_EXCEEDED, CANCELLED, INTERNAL -> {
        System.err.println("retrying: " + error.getMessage());
        Thread.sleep(500);
      }
      default -> throw error;
    }
  }

  static PublishResponse send(PubSubBlockingV2Stub broker, PublishRequest request)
      throws StatusException, InterruptedException {
    while (true) {
      try {
        return broker.withDeadlineAfter(10, SECONDS).publish(request);
      } catch (StatusException error) {
        backOff(error);
      }
    }
  }

  static void publish(PubSubBlockingV2Stub broker, String topic)
      throws IOException, StatusException, InterruptedException {
    var empty = PublishRequest.newBuilder().setTopic(topic).build();
    var response = send(broker, empty); // An empty request returns the first token.
    var lines = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    for (var line = lines.readLine(); line != null; line = lines.readLine()) {
      var words = line.split(" ", 2);
      var record = Record.newBuilder()
          .setKey(ByteString.copyFromUtf8(words[0]))
          .setValue(ByteString.copyFromUtf8(words.length > 1 ? words[1] : ""));
      response = send(broker, empty.toBuilder().addRecords(record).setToken(response.getNextToken()).build());
      if (response.getFailuresCount() > 0) {
        throw new IOException(response.getFailures(0).getMessage());
      }
      System.out.println(response.getResults(0).getPartition() + " " + response.getResults(0).getOffset());
    }
  }

  static void subscribe(PubSubBlockingV2Stub broker, Join join) throws StatusException, InterruptedException {
    var stream = broker.subscribe();
    stream.write(SubscribeRequest.newBuilder().setJoin(join).build());
    for (var delivery = stream.read(); delivery != null; delivery = stream.read()) {
      for (var record : delivery.getRecordsList()) {
        System.out.writeBytes(record.getValue().toByteArray()); // Process the record here.
        System.out.println();
      }
      stream.write(SubscribeRequest.newBuilder().setAcknowledge(delivery.getDeliveryId()).build());
    }
  }

  public static void main(String[] args) throws IOException, StatusException, InterruptedException {
    var channel = Grpc.newChannelBuilder(args[0], InsecureChannelCredentials.create())
        .keepAliveTime(10, SECONDS)
        .keepAliveTimeout(3, SECONDS)
        .defaultLoadBalancingPolicy("round_robin") // A retry goes to the next broker.
        .maxInboundMessageSize(128 << 20) // One record can exceed the default of 4 MiB.
        .build();
    var broker = PubSubGrpc.newBlockingV2Stub(channel);
    if (args[1].equals("publish")) {
      publish(broker, args[2]);
      return;
    }
    var join = Join.newBuilder().setGroup(args[3]).addTopics(args[2]).setMemberId(UUID.randomUUID().toString());
    while (true) {
      try {
        subscribe(broker, join.build());
      } catch (StatusException error) {
        backOff(error);
      }
    }
  }
}
