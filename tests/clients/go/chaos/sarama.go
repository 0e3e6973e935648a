package main

import (
	"context"
	"errors"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/IBM/sarama"
)

type saramaClient struct {
	*events
	topic    string
	producer sarama.AsyncProducer
	// The records whose outcome is not yet known.
	pending sync.WaitGroup
	group   sarama.ConsumerGroup
	// It has no buffer, so that no record of a former session is returned after a rebalance.
	records chan *sarama.ConsumerMessage
	// The errors with which sessions have ended.
	failures chan error
	mutex    sync.Mutex
	// It is nil during a rebalance.
	session sarama.ConsumerGroupSession
}

func init() {
	if os.Getenv("VLTAVA_CLIENT_DEBUG") != "" {
		sarama.Logger = log.Default()
	}
}

func (s *saramaClient) execute(_ context.Context, command string, args []string) error {
	switch command {
	case "open":
		return s.open(args[0], parsePairs(args[1:]))
	case "strict", "init":
		// Creating the producer has initialized its transactions.
	case "send-keyed":
		value := sarama.ByteEncoder(decode(args[2]))
		s.pending.Add(1)
		s.producer.Input() <- &sarama.ProducerMessage{Topic: args[1], Key: value, Value: value, Metadata: args[0]}
	case "flush":
		s.pending.Wait()
	case "begin":
		return s.producer.BeginTxn()
	case "commit":
		return s.producer.CommitTxn()
	case "abort":
		return s.producer.AbortTxn()
	case "poll":
		return s.poll()
	case "commit-offsets":
		s.commitOffsets(parsePairs(args))
	default:
		log.Fatal("unknown command: ", command)
	}
	return nil
}

func (s *saramaClient) close() {
	if s.producer != nil {
		s.producer.AsyncClose()
	} else if s.group != nil {
		if err := s.group.Close(); err != nil {
			log.Print("close: ", err)
		}
	}
}

func (s *saramaClient) open(topic string, properties map[string]string) (err error) {
	s.topic = topic
	servers := strings.Split(properties["bootstrap.servers"], ",")
	config := sarama.NewConfig()
	config.ClientID = properties["client.id"]
	config.Net.TLS.Enable = true
	config.Net.TLS.Config = trust(properties["ssl.ca.location"])
	if properties["group.id"] == "" {
		config.Net.MaxOpenRequests = 1
		config.Producer.Idempotent = true
		config.Producer.RequiredAcks = sarama.WaitForAll
		config.Producer.Return.Successes = true
		config.Producer.Retry.Max = retriesMax
		config.Producer.Retry.Backoff = retryBackoff
		config.Producer.Transaction.ID = properties["transactional.id"]
		config.Producer.Transaction.Retry.Max = retriesMax
		if s.producer, err = sarama.NewAsyncProducer(servers, config); err == nil {
			s.reportDeliveries()
		}
		return err
	}
	config.Metadata.RefreshFrequency = milliseconds(properties["metadata.max.age.ms"])
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	if properties["isolation.level"] == "read_committed" {
		config.Consumer.IsolationLevel = sarama.ReadCommitted
	}
	if s.group, err = sarama.NewConsumerGroup(servers, properties["group.id"], config); err != nil {
		return err
	}
	s.records = make(chan *sarama.ConsumerMessage)
	s.failures = make(chan error, 1)
	go s.consume()
	return nil
}

func (s *saramaClient) reportDeliveries() {
	report := func(record *sarama.ProducerMessage, err error) {
		s.emitDelivery(record.Metadata.(string), record.Offset, err)
		s.pending.Done()
	}
	go func() {
		for record := range s.producer.Successes() {
			report(record, nil)
		}
	}()
	go func() {
		for failure := range s.producer.Errors() {
			report(failure.Msg, failure.Err)
		}
	}()
}

// consume is the loop of Sarama's documentation, in which each rebalance ends a call.
func (s *saramaClient) consume() {
	for {
		err := s.group.Consume(context.Background(), []string{s.topic}, s)
		if errors.Is(err, sarama.ErrClosedConsumerGroup) {
			return
		}
		if err != nil {
			s.failures <- err
		}
	}
}

func (s *saramaClient) Setup(session sarama.ConsumerGroupSession) error {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.session = session
	return nil
}

func (s *saramaClient) Cleanup(sarama.ConsumerGroupSession) error { return s.Setup(nil) }

func (s *saramaClient) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for record := range claim.Messages() {
		select {
		case s.records <- record:
		case <-session.Context().Done():
			return nil
		}
	}
	return nil
}

func (s *saramaClient) poll() error {
	for timeout := time.After(pollTimeout); ; {
		select {
		case record := <-s.records:
			s.emitRecord(record.Partition, record.Offset, record.Value)
		case err := <-s.failures:
			return err
		case <-timeout:
			return nil
		}
	}
}

// commitOffsets marks the offsets, which Sarama commits every second. Without a session, the next one reads the records again.
func (s *saramaClient) commitOffsets(offsets map[string]string) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.session == nil {
		return
	}
	for index, offset := range offsets {
		s.session.MarkOffset(s.topic, int32(number(index)), number(offset), "")
	}
}
