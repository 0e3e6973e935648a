// Usage: pubsub ADDRESS publish TOPIC, or pubsub ADDRESS subscribe TOPIC GROUP
package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"
	pb "vltava.examples/pubsub/pb"
)

func backOff(err error) {
	switch status.Code(err) {
	case codes.Unavailable, codes.Aborted, codes.DeadlineExceeded, codes.Canceled, codes.Internal:
		fmt.Fprintln(os.Stderr, "retrying:", status.Code(err), status.Convert(err).Message())
		time.Sleep(500 * time.Millisecond)
	default:
		log.Fatal(err)
	}
}

func send(broker pb.PubSubClient, request *pb.PublishRequest) *pb.PublishResponse {
	for {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		response, err := broker.Publish(ctx, request)
		cancel()
		if err == nil {
			return response
		}
		backOff(err)
	}
}

func publish(broker pb.PubSubClient, topic string) error {
	response := send(broker, &pb.PublishRequest{Topic: topic}) // An empty request returns the first token.
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		key, value, _ := bytes.Cut(lines.Bytes(), []byte(" "))
		records := []*pb.Record{{Key: key, Value: value}}
		response = send(broker, &pb.PublishRequest{Topic: topic, Records: records, Token: response.NextToken})
		if len(response.Failures) > 0 {
			return fmt.Errorf("not stored: %v", response.Failures)
		}
		fmt.Println(response.Results[0].Partition, response.Results[0].GetOffset())
	}
	return lines.Err()
}

func subscribe(broker pb.PubSubClient, join *pb.Join) error {
	stream, err := broker.Subscribe(context.Background())
	if err != nil {
		return err
	}
	// If Send fails, the next Recv returns the reason.
	_ = stream.Send(&pb.SubscribeRequest{Action: &pb.SubscribeRequest_Join{Join: join}})
	for {
		delivery, err := stream.Recv()
		if err != nil {
			return err
		}
		for _, record := range delivery.Records {
			fmt.Println(string(record.Value)) // Process the record here.
		}
		_ = stream.Send(&pb.SubscribeRequest{Action: &pb.SubscribeRequest_Acknowledge{Acknowledge: delivery.DeliveryId}})
	}
}

func main() {
	connection, err := grpc.NewClient(os.Args[1], grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(128<<20)), // One record can exceed the default of 4 MiB.
		// A retry goes to the next broker.
		grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"round_robin": {}}]}`),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 2 * time.Second}))
	if err != nil {
		log.Fatal(err)
	}
	broker := pb.NewPubSubClient(connection)
	if os.Args[2] == "publish" {
		if err := publish(broker, os.Args[3]); err != nil {
			log.Fatal(err)
		}
		return
	}
	join := &pb.Join{Group: os.Args[4], Topics: []string{os.Args[3]}, MemberId: rand.Text()}
	for {
		backOff(subscribe(broker, join))
	}
}
