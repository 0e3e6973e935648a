// Command orders produces three orders, then consumes them in a consumer group with at-least-once delivery.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

var items = []string{"tea", "milk", "bread"}

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: orders BOOTSTRAP_SERVERS TOPIC")
	}
	if err := run(strings.Split(os.Args[1], ","), os.Args[2]); err != nil {
		log.Fatal(err)
	}
}

func run(servers []string, topic string) error {
	// acks=all, idempotence and starting at the earliest offset are this client's defaults.
	client, err := kgo.NewClient(
		kgo.SeedBrokers(servers...),
		kgo.DefaultProduceTopic(topic),
		kgo.ConsumerGroup("billing"),
		kgo.ConsumeTopics(topic),
		kgo.DisableAutoCommit(),
	)
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	for _, item := range items {
		if err := client.ProduceSync(ctx, kgo.KeyStringRecord("alice", item)).FirstErr(); err != nil {
			return fmt.Errorf("produce: %w", err)
		}
	}
	fmt.Printf("produced %d orders\n", len(items))

	for consumed := 0; consumed < len(items); {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("fetch: %w", err)
		}
		for _, record := range fetches.Records() {
			fmt.Printf("offset %d: %s ordered %s\n", record.Offset, record.Key, record.Value)
			consumed++
		}
		// Committing after processing means that a crash repeats an order instead of losing it.
		if err := client.CommitUncommittedOffsets(ctx); err != nil {
			return fmt.Errorf("commit: %w", err)
		}
	}
	return nil
}
