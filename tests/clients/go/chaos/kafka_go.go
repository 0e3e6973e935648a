package main

import (
	"context"
	"errors"
	"log"
	"strings"
	"sync"
	"time"

	"github.com/segmentio/kafka-go"
)

// The default is too short for a handshake on a busy machine.
const dialTimeout = 30 * time.Second

// kafkaGoClient has neither idempotence nor transactions.
type kafkaGoClient struct {
	*events
	topic  string
	writer *kafka.Writer
	reader *kafka.Reader
	// The records whose outcome is not yet known.
	pending sync.WaitGroup
}

func (k *kafkaGoClient) execute(ctx context.Context, command string, args []string) error {
	switch command {
	case "open":
		k.open(args[0], parsePairs(args[1:]))
	case "strict":
		// The reader returns all its errors.
	case "send-keyed":
		value := decode(args[2])
		k.pending.Go(func() {
			k.emitDelivery(args[0], -1, k.writer.WriteMessages(ctx, kafka.Message{Topic: args[1], Key: value, Value: value}))
		})
	case "flush":
		k.pending.Wait()
	case "poll":
		return k.poll(ctx)
	case "commit-offsets":
		var last []kafka.Message
		for index, next := range parsePairs(args) {
			last = append(last, kafka.Message{Topic: k.topic, Partition: int(number(index)), Offset: number(next) - 1})
		}
		return k.reader.CommitMessages(ctx, last...)
	default:
		log.Fatal("unknown command: ", command)
	}
	return nil
}

func (k *kafkaGoClient) close() {
	var err error
	if k.writer != nil {
		err = k.writer.Close()
	} else if k.reader != nil {
		err = k.reader.Close()
	}
	if err != nil {
		log.Print("close: ", err)
	}
}

func (k *kafkaGoClient) open(topic string, properties map[string]string) {
	k.topic = topic
	name := properties["client.id"]
	servers := strings.Split(properties["bootstrap.servers"], ",")
	security := trust(properties["ssl.ca.location"])
	logger := log.New(log.Writer(), name+" ", log.Flags())
	if properties["group.id"] == "" {
		k.writer = &kafka.Writer{
			Addr:            kafka.TCP(servers...),
			Transport:       &kafka.Transport{ClientID: name, TLS: security, DialTimeout: dialTimeout},
			Balancer:        &kafka.Hash{},
			RequiredAcks:    kafka.RequireAll,
			BatchTimeout:    time.Millisecond,
			MaxAttempts:     retriesMax,
			WriteBackoffMax: retryBackoff,
			ErrorLogger:     logger,
		}
		return
	}
	k.reader = kafka.NewReader(kafka.ReaderConfig{
		Brokers:                servers,
		Dialer:                 &kafka.Dialer{ClientID: name, TLS: security, Timeout: dialTimeout},
		GroupID:                properties["group.id"],
		Topic:                  topic,
		WatchPartitionChanges:  true,
		PartitionWatchInterval: milliseconds(properties["metadata.max.age.ms"]),
		MaxWait:                time.Second,
		ErrorLogger:            logger,
	})
}

func (k *kafkaGoClient) poll(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	for {
		record, err := k.reader.FetchMessage(ctx)
		if err != nil {
			if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
				return nil
			}
			return err
		}
		k.emitRecord(int32(record.Partition), record.Offset, record.Value)
	}
}
