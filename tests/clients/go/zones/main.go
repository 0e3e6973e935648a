// The franz-go probe of tests/zones, where clients.py describes the interface.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	options := []kgo.Opt{
		kgo.SeedBrokers(strings.Split(os.Args[2], ",")...),
		kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelInfo, func() string { return time.Now().Format("15:04:05.000 ") })),
	}
	for _, setting := range os.Args[5:] {
		options = append(options, parseOption(setting))
	}
	if os.Args[1] == "produce" {
		produce(options, os.Args[3])
	} else {
		consume(options, os.Args[3], must(strconv.Atoi(os.Args[4])))
	}
}

func parseOption(setting string) kgo.Opt {
	name, value, _ := strings.Cut(setting, "=")
	if name == "client.rack" {
		return kgo.Rack(value)
	}
	duration := must(time.ParseDuration(value))
	option, isKnown := map[string]kgo.Opt{
		"ProduceRequestTimeout":  kgo.ProduceRequestTimeout(duration),
		"RequestTimeoutOverhead": kgo.RequestTimeoutOverhead(duration),
		"FetchMaxWait":           kgo.FetchMaxWait(duration),
		"DialTimeout":            kgo.DialTimeout(duration),
		"MetadataMinAge":         kgo.MetadataMinAge(duration),
	}[name]
	if !isKnown {
		log.Fatalf("the option %s is unknown", name)
	}
	return option
}

func produce(options []kgo.Opt, topic string) {
	client := must(kgo.NewClient(append(options, kgo.RecordPartitioner(kgo.ManualPartitioner()))...))
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		partition, value, _ := strings.Cut(lines.Text(), " ")
		record := &kgo.Record{Topic: topic, Partition: int32(must(strconv.Atoi(partition))), Value: []byte(value)}
		client.Produce(context.Background(), record, func(_ *kgo.Record, err error) { check(err) })
	}
	check(lines.Err())
	check(client.Flush(context.Background()))
}

func consume(options []kgo.Opt, topic string, partitions int) {
	offsets := map[int32]kgo.Offset{}
	for partition := range int32(partitions) {
		offsets[partition] = kgo.NewOffset().At(0)
	}
	assignment := kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: offsets})
	client := must(kgo.NewClient(append(options, assignment)...))
	for {
		fetches := client.PollFetches(context.Background())
		check(fetches.Err())
		fetches.EachRecord(func(record *kgo.Record) {
			fmt.Printf("%d %d %s\n", record.Partition, record.Offset, record.Value)
		})
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
