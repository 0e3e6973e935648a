package main

import (
	"context"
	"errors"
	"hash/crc32"
	"log"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

type franzClient struct {
	*events
	topic  string
	group  string
	client *kgo.Client
	// Set if the client has both a group and a transactional id.
	processor *kgo.GroupTransactSession
	isStrict  bool
}

func (s *franzClient) execute(ctx context.Context, command string, args []string) error {
	switch command {
	case "open":
		s.open(args[0], args[1:])
	case "assign":
		s.open(args[0], args[1:])
		s.client.AddConsumePartitions(map[string]map[int32]kgo.Offset{args[0]: {0: kgo.NewOffset().At(0)}})
	case "strict":
		s.isStrict = true
	case "send":
		s.send(ctx, args[0], &kgo.Record{Topic: args[1], Partition: int32(number(args[2])), Value: decode(args[3])})
	case "send-keyed":
		s.send(ctx, args[0], &kgo.Record{Topic: args[1], Key: decode(args[2]), Value: decode(args[2])})
	case "flush":
		return s.client.Flush(ctx)
	case "init":
		_, _, err := s.client.ProducerID(ctx)
		return err
	case "begin":
		return s.client.BeginTransaction()
	case "send-offsets", "rewind":
		// GroupTransactSession.End does both.
	case "commit":
		return s.end(ctx, kgo.TryCommit)
	case "abort":
		return s.end(ctx, kgo.TryAbort)
	case "poll":
		return s.poll(ctx)
	case "commit-offsets":
		var last []*kgo.Record
		for _, pair := range args {
			index, next, _ := strings.Cut(pair, "=")
			last = append(last, &kgo.Record{Topic: s.topic, Partition: int32(number(index)), Offset: number(next) - 1, LeaderEpoch: -1})
		}
		return s.client.CommitRecords(ctx, last...)
	case "fetch-offsets":
		return s.fetchOffsets(ctx, args)
	default:
		log.Fatal("unknown command: ", command)
	}
	return nil
}

func (s *franzClient) close() {
	if s.client != nil {
		s.client.CloseAllowingRebalance()
	}
}

func (s *franzClient) send(ctx context.Context, number string, record *kgo.Record) {
	s.client.Produce(ctx, record, func(record *kgo.Record, err error) { s.emitDelivery(number, record.Offset, err) })
}

// choosePartition hashes the key, and leaves a record without one in the partition that the command named.
func choosePartition(record *kgo.Record, count int) int {
	if record.Key == nil {
		return int(record.Partition)
	}
	return int(crc32.ChecksumIEEE(record.Key) % uint32(count))
}

func (s *franzClient) open(topic string, properties []string) {
	s.topic = topic
	isTransactional := false
	level := kgo.LogLevelWarn
	if os.Getenv("VLTAVA_CLIENT_DEBUG") != "" {
		level = kgo.LogLevelDebug
	}
	partitioner := kgo.BasicConsistentPartitioner(func(string) func(*kgo.Record, int) int { return choosePartition })
	// A proxy accepts and closes connections while its broker is down, which franz-go would take for missing TLS.
	options := []kgo.Opt{kgo.AlwaysRetryEOF(), kgo.RecordPartitioner(partitioner)}
	add := func(more ...kgo.Opt) { options = append(options, more...) }
	for _, property := range properties {
		name, value, _ := strings.Cut(property, "=")
		duration := func() time.Duration { return time.Duration(number(value)) * time.Millisecond }
		switch name {
		case "bootstrap.servers":
			add(kgo.SeedBrokers(strings.Split(value, ",")...))
		case "client.id":
			prefix := func() string { return time.Now().Format("15:04:05.000 ") + value + " " }
			add(kgo.ClientID(value), kgo.WithLogger(kgo.BasicLogger(os.Stderr, level, prefix)))
		case "transactional.id":
			isTransactional = true
			add(kgo.TransactionalID(value))
		case "group.id":
			s.group = value
			add(kgo.ConsumerGroup(value), kgo.ConsumeTopics(topic), kgo.BlockRebalanceOnPoll())
			add(kgo.OnPartitionsAssigned(s.onRebalance), kgo.OnPartitionsRevoked(s.onRebalance), kgo.OnPartitionsLost(s.onRebalance))
		case "group.protocol":
			add(kgo.ServerSideBalancer())
		case "enable.auto.commit":
			add(kgo.DisableAutoCommit())
		case "isolation.level":
			add(kgo.FetchIsolationLevel(kgo.ReadCommitted()))
		case "request.timeout.ms":
			// The overhead is the whole timeout of a commit. The checker assumes that none is retried within 1.5 s.
			add(kgo.ProduceRequestTimeout(duration()), kgo.RequestTimeoutOverhead(duration()*3/4))
		case "delivery.timeout.ms":
			add(kgo.RecordDeliveryTimeout(duration()), kgo.RetryTimeout(duration()))
		case "transaction.timeout.ms":
			add(kgo.TransactionTimeout(duration()))
		case "session.timeout.ms":
			add(kgo.SessionTimeout(duration()))
		case "heartbeat.interval.ms":
			add(kgo.HeartbeatInterval(duration()))
		case "metadata.max.age.ms":
			add(kgo.MetadataMaxAge(duration()))
		case "compression.type":
			add(kgo.ProducerBatchCompression(kgo.NoCompression()))
		case "ssl.ca.location":
			add(kgo.DialTLSConfig(trust(value)))
		case "security.protocol":
			// The certificate authority implies TLS.
		case "enable.idempotence", "auto.offset.reset":
			// The workloads ask for franz-go's defaults.
		default:
			log.Fatal("unknown property: ", name)
		}
	}
	if isTransactional && s.group != "" {
		s.processor = must(kgo.NewGroupTransactSession(options...))
		s.client = s.processor.Client()
	} else {
		s.client = must(kgo.NewClient(options...))
	}
}

func (s *franzClient) onRebalance(_ context.Context, _ *kgo.Client, moved map[string][]int32) {
	for _, index := range moved[s.topic] {
		s.emit("rebalanced %d", index)
	}
}

func (s *franzClient) end(ctx context.Context, try kgo.TransactionEndTry) error {
	if s.processor == nil {
		return s.client.EndTransaction(ctx, try)
	}
	isCommitted, err := s.processor.End(ctx, try)
	if err == nil && try == kgo.TryCommit && !isCommitted {
		return errors.New("the session aborted the transaction")
	}
	return err
}

func (s *franzClient) poll(ctx context.Context) error {
	// A plain member keeps its partitions until its next poll. A processor aborts if it loses one.
	s.client.AllowRebalance()
	if s.processor != nil {
		defer s.client.AllowRebalance()
	}
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	fetches := s.client.PollRecords(ctx, pollRecordsMax)
	fetches.EachRecord(func(record *kgo.Record) {
		s.emitRecord(record.Partition, record.Offset, record.Value)
	})
	for _, failure := range fetches.Errors() {
		if _, isLoss := errors.AsType[*kgo.ErrDataLoss](failure.Err); isLoss {
			return failure.Err
		}
		if !errors.Is(failure.Err, context.DeadlineExceeded) {
			if s.isStrict {
				return failure.Err
			}
			log.Print("poll: ", failure.Err)
		}
	}
	return nil
}

func (s *franzClient) fetchOffsets(ctx context.Context, indexes []string) error {
	topic := kmsg.OffsetFetchRequestTopic{Topic: s.topic}
	for _, index := range indexes {
		topic.Partitions = append(topic.Partitions, int32(number(index)))
	}
	request := kmsg.OffsetFetchRequest{Group: s.group, Topics: []kmsg.OffsetFetchRequestTopic{topic}}
	response, err := request.RequestWith(ctx, s.client)
	if err != nil {
		return err
	}
	err = kerr.ErrorForCode(response.ErrorCode)
	for _, topic := range response.Topics {
		for _, partition := range topic.Partitions {
			err = errors.Join(err, kerr.ErrorForCode(partition.ErrorCode))
			s.emit("offset %d %d", partition.Partition, partition.Offset)
		}
	}
	return err
}
