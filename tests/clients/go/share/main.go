// Works off jobs in a share group with franz-go, and prints each delivery with its count: it accepts `ok` ones, releases `retry`
// ones once, and rejects `bad` ones. Arguments: the bootstrap servers, the group, the topic and the number of deliveries. Without
// any it prints the library's version.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"runtime/debug"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	if len(os.Args) == 1 {
		built, _ := debug.ReadBuildInfo()
		for _, dependency := range built.Deps {
			if dependency.Path == "github.com/twmb/franz-go" {
				fmt.Println(strings.TrimPrefix(dependency.Version, "v"))
			}
		}
		return
	}
	left, err := strconv.Atoi(os.Args[4])
	check(err)
	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...), kgo.ShareGroup(os.Args[2]), kgo.ConsumeTopics(os.Args[3]),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) { check(results.Error()) }),
	)
	check(err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for left > 0 {
		fetches := client.PollFetches(ctx)
		check(fetches.Err())
		fetches.EachRecord(func(record *kgo.Record) {
			job := string(record.Value)
			fmt.Println(job, record.DeliveryCount())
			left--
			switch {
			case strings.HasPrefix(job, "bad"):
				record.Ack(kgo.AckReject)
			case strings.HasPrefix(job, "retry") && record.DeliveryCount() == 1:
				record.Ack(kgo.AckRelease)
			default:
				record.Ack(kgo.AckAccept)
			}
		})
	}
	check(client.FlushAcks(ctx))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
