// shapes CLIENT ARGUMENT...: the reader that ../../shapes/matrix.py describes, for Go's clients.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

const fetchWait = 500 * time.Millisecond

type record struct {
	offset int64
	value  []byte
}

// A reader consumes one topic with a client of its own, until the process ends.
type reader struct {
	bootstrap  string
	topic      string
	fetchBytes int
	observer   fetchObserver
	records    chan record
}

var clients = map[string]func(*reader){
	"franz-go":   (*reader).franz,
	"sarama":     func(r *reader) { r.sarama(sarama.MaxVersion) },
	"sarama-2.1": func(r *reader) { r.sarama(sarama.V2_1_0_0) },
	"kafka-go":   (*reader).kafkaGo,
}

func main() {
	var readers sync.WaitGroup
	for _, log := range os.Args[4:] {
		fields := strings.Split(log, ":")
		r := &reader{bootstrap: os.Args[2], topic: fields[0], fetchBytes: must(strconv.Atoi(os.Args[3])), records: make(chan record)}
		go clients[os.Args[1]](r)
		readers.Go(func() { r.print(must(strconv.ParseInt(fields[1], 10, 64)), must(strconv.ParseInt(fields[2], 10, 64))) })
	}
	readers.Wait()
}

// Clients fetch ahead of the application, so this waits for the last record as well as for the position.
func (r *reader) print(end, last int64) {
	defer func() { fmt.Println("position", r.topic, r.observer.offset.Load()) }()
	deadline := time.After(30 * time.Second)
	delivered := int64(-1)
	for {
		isDone := delivered >= last && r.observer.offset.Load() == end
		select {
		case next := <-r.records:
			fmt.Printf("record %s %d %x\n", r.topic, next.offset, next.value)
			delivered = next.offset
		case <-time.After(100 * time.Millisecond):
			if isDone {
				return
			}
		case <-deadline:
			return
		}
	}
}

func (r *reader) franz() {
	client := must(kgo.NewClient(kgo.SeedBrokers(r.bootstrap), kgo.Dialer(r.observer.DialContext), kgo.ConsumeTopics(r.topic),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxPartitionBytes(int32(r.fetchBytes)), kgo.FetchMaxWait(fetchWait)))
	for {
		fetches := client.PollFetches(context.Background())
		for _, next := range must(fetches.Records(), fetches.Err()) {
			r.records <- record{next.Offset, next.Value}
		}
	}
}

func (r *reader) sarama(version sarama.KafkaVersion) {
	config := sarama.NewConfig()
	config.Version = version
	config.Net.Proxy.Enable = true
	config.Net.Proxy.Dialer = &r.observer
	config.Consumer.IsolationLevel = sarama.ReadCommitted
	config.Consumer.Fetch.Default = int32(r.fetchBytes)
	consumer := must(sarama.NewConsumer([]string{r.bootstrap}, config))
	for next := range must(consumer.ConsumePartition(r.topic, 0, sarama.OffsetOldest)).Messages() {
		r.records <- record{next.Offset, next.Value}
	}
}

func (r *reader) kafkaGo() {
	consumer := kafka.NewReader(kafka.ReaderConfig{
		Brokers:        []string{r.bootstrap},
		Topic:          r.topic,
		Dialer:         &kafka.Dialer{DialFunc: r.observer.DialContext},
		MaxBytes:       r.fetchBytes,
		IsolationLevel: kafka.ReadCommitted,
	})
	for {
		next := must(consumer.ReadMessage(context.Background()))
		r.records <- record{next.Offset, next.Value}
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
