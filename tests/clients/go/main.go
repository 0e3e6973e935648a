// Scenarios of Kafka's Go clients, each with franz-go and with sarama. Arguments: the bootstrap servers, the cluster's folder
// and the script that kills and restarts its servers. CLIENTS_SCENARIOS names the scenarios to run, with commas between them,
// instead of all.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"reflect"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const patience = 30 * time.Second

// errNotApplicable begins the reason why a client can't do something.
var errNotApplicable = errors.New("not applicable")

// errBut begins a remark about something that works.
var errBut = errors.New("ok")

type suite struct {
	client
	open    opener
	name    string
	folder  string
	cluster string
}

type opener func(bootstrap []string, how security) (client, error)

func main() {
	failed := false
	servers := strings.Split(os.Args[1], ",")
	libraries := []struct {
		module string
		open   opener
	}{
		{"github.com/twmb/franz-go", newFranz},
		{"github.com/IBM/sarama", newSarama},
	}
	for _, library := range libraries {
		name := library.module[strings.LastIndex(library.module, "/")+1:]
		opened, err := library.open(servers, security{})
		if err != nil {
			fmt.Fprintln(os.Stderr, name, err)
			os.Exit(2)
		}
		s := &suite{opened, library.open, name, os.Args[2], os.Args[3]}
		for _, one := range []struct {
			name string
			run  func() error
		}{
			{"defaults", s.defaults}, {"compression", s.compression}, {"acks", s.acks}, {"offsets", s.offsets},
			{"large records", s.largeRecords}, {"admin", s.administration}, {"recreated topic", s.recreatedTopic},
			{"consumer group", s.consumerGroup}, {"manual assignment", s.manualAssignment}, {"consumer protocol", s.consumerProtocol},
			{"transactions", s.transactions}, {"secured", s.secured}, {"leader killed", s.leaderKilled},
		} {
			if chosen := os.Getenv("CLIENTS_SCENARIOS"); chosen != "" && !slices.Contains(strings.Split(chosen, ","), one.name) {
				continue
			}
			start, result := time.Now(), "ok"
			if err := one.run(); errors.Is(err, errNotApplicable) || errors.Is(err, errBut) {
				result = err.Error()
			} else if err != nil {
				result = "FAILED: " + strings.Join(strings.Fields(err.Error()), " ")
				failed = true
			}
			fmt.Fprintf(os.Stderr, "%s: %s: %.1f s\n", name, one.name, time.Since(start).Seconds())
			fmt.Println(strings.Join([]string{"go", name + " " + version(library.module), one.name, result}, "\t"))
		}
		opened.close()
	}
	if failed {
		os.Exit(1)
	}
}

func version(module string) string {
	built, _ := debug.ReadBuildInfo()
	for _, dependency := range built.Deps {
		if dependency.Path == module {
			return strings.TrimPrefix(dependency.Version, "v")
		}
	}
	return "unknown"
}

func same(what string, expected, found any) error {
	if reflect.DeepEqual(expected, found) {
		return nil
	}
	return fmt.Errorf("%s: expected %.200s, found %.200s", what, fmt.Sprint(expected), fmt.Sprint(found))
}

// refused: that the server answers with this error, as Kafka does.
func refused(what string, expected int, err error) error {
	if err != nil && code(err) == expected {
		return nil
	}
	return fmt.Errorf("%s: expected error %d, found %v", what, expected, err)
}

// first error of several checks, all of which are made.
func first(errs ...error) error {
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}

// soon: brokers learn of changes one after the other, in Kafka too.
func soon[T any](what string, expected T, ask func() (T, error)) error {
	for start := time.Now(); ; {
		found, err := ask()
		if err == nil {
			err = same(what, expected, found)
		}
		if err == nil || time.Since(start) > patience {
			return err
		}
	}
}

func numbers(from, to int) []string {
	made := []string{}
	for ; from < to; from++ {
		made = append(made, strconv.Itoa(from))
	}
	return made
}

func (s *suite) make(name string, configs map[string]*string) (string, error) {
	return s.makePartitioned(name, 1, configs)
}

// makePartitioned creates all partitions at once. Clients wait for a topic that a broker does not know yet, but fail a
// record for a partition that it does not know.
func (s *suite) makePartitioned(name string, partitions int, configs map[string]*string) (string, error) {
	topic := "go-" + s.name + "-" + name
	if err := s.create(topic, partitions, configs); err != nil {
		return "", fmt.Errorf("create %s: %w", topic, err)
	}
	return topic, soon("listed", true, func() (bool, error) { return s.listed(topic) })
}

// goOn lets members read and commit, until it is as expected.
func goOn(what string, members []member, seen *[]string, done func() bool) error {
	for start := time.Now(); !done(); {
		owned := []int{}
		for _, one := range members {
			values, err := one.poll()
			if err != nil {
				return fmt.Errorf("%s: %w", what, err)
			}
			*seen = append(*seen, values...)
			owned = append(owned, one.owned())
		}
		if time.Since(start) > patience {
			return fmt.Errorf("%s: %d records read, partitions %v", what, len(*seen), owned)
		}
	}
	return nil
}

// crowd is a group that reads a topic with four partitions, and what it has read.
type crowd struct {
	*suite
	topic      string
	to         producer
	members    []member
	seen, sent []string
}

func (s *suite) crowd(name string) (*crowd, error) {
	topic, err := s.makePartitioned(name, 4, nil)
	if err != nil {
		return nil, err
	}
	to, err := s.producer(settings{acks: "idempotent"})
	return &crowd{suite: s, topic: topic, to: to, seen: []string{}, sent: []string{}}, err
}

func (c *crowd) join(protocol string) error { return c.add(c.member(c.topic, protocol)) }

func (c *crowd) assign() error { return c.add(c.assigned(c.topic)) }

func (c *crowd) add(one member, err error) error {
	if err == nil {
		c.members = append(c.members, one)
	}
	return err
}

func (c *crowd) leave() {
	c.members[0].close()
	c.members = c.members[1:]
}

// share waits until the members have so many partitions, or all of them in any way for none.
func (c *crowd) share(what string, partitions ...int) error {
	return goOn(what, c.members, &c.seen, func() bool {
		sum := 0
		for i, one := range c.members {
			owned := one.owned()
			if owned == 0 || len(partitions) > 0 && owned != partitions[i] {
				return false
			}
			sum += owned
		}
		return sum == 4
	})
}

func (c *crowd) read() error {
	values := numbers(len(c.sent), len(c.sent)+200)
	records := make([]record, len(values))
	for i, value := range values {
		records[i] = record{topic: c.topic, partition: int32(i % 4), value: value}
	}
	c.sent = append(c.sent, values...)
	if _, err := send(c.to, records...); err != nil {
		return err
	}
	return first(goOn("reading", c.members, &c.seen, func() bool { return len(c.seen) >= len(c.sent) }),
		same("how many records were read", len(c.sent), len(c.seen)))
}

// run takes steps, until one fails, and ends the group.
func (c *crowd) run(steps ...func() error) error {
	defer func() {
		for _, one := range c.members {
			one.close()
		}
		c.to.close()
	}()
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	slices.Sort(c.seen)
	slices.Sort(c.sent)
	return same("records, each once", c.sent, c.seen)
}

func (s *suite) consumerGroup() error {
	for _, protocol := range s.protocols() {
		c, err := s.crowd("group-" + protocol)
		if err != nil {
			return err
		}
		join := func() error { return c.join(protocol) }
		if err := c.run(
			join, c.read,
			join, func() error { return c.share("two share", 2, 2) }, c.read,
			func() error { c.leave(); return c.share("one has all again") }, c.read,
			func() error { c.leave(); return join() }, c.read,
		); err != nil {
			return fmt.Errorf("%s protocol: %w", protocol, err)
		}
	}
	return nil
}

func (s *suite) manualAssignment() error {
	c, err := s.crowd("assigned")
	if err != nil {
		return err
	}
	return c.run(c.assign, c.read, func() error { c.leave(); return c.assign() }, c.read)
}

func (s *suite) consumerProtocol() error {
	if !slices.Contains(s.protocols(), "consumer") {
		return fmt.Errorf("%w: the client does not support KIP-848", errNotApplicable)
	}
	c, err := s.crowd("protocol")
	if err != nil {
		return err
	}
	newer := func() error { return c.join("consumer") }
	return c.run(
		newer, newer, func() error { return c.share("two share", 2, 2) }, c.read,
		func() error { return c.join("classic") }, func() error { return c.share("a classic member shares") }, c.read,
		func() error { c.leave(); c.leave(); return c.share("the classic member has all") }, c.read,
	)
}

func (s *suite) listed(topic string) (bool, error) {
	found, err := s.topics()
	_, there := found[topic]
	return there, err
}

// send waits for all, and returns their offsets.
func send(to producer, records ...record) ([]int64, error) {
	offsets, errs := make([]int64, len(records)), make([]error, len(records))
	var waiting sync.WaitGroup
	waiting.Add(len(records))
	for i, one := range records {
		to.send(one, func(at record, err error) {
			offsets[i], errs[i] = at.offset, err
			waiting.Done()
		})
	}
	waiting.Wait()
	return offsets, first(errs...)
}

func records(topic string, values []string) []record {
	made := []record{}
	for _, value := range values {
		made = append(made, record{topic: topic, value: value})
	}
	return made
}

// produce sends with a producer of its own.
func (s *suite) produce(chosen settings, all ...record) ([]int64, error) {
	to, err := s.producer(chosen)
	if err != nil {
		return nil, err
	}
	defer to.close()
	return send(to, all...)
}

// read returns all from an offset up to the partition's end, once that is at least so many records.
func (s *suite) read(topic string, from int64, least int, portion int32) ([]record, error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	source, err := s.reader(topic, 0, from, portion, false)
	if err != nil {
		return nil, err
	}
	defer source.close()
	found := []record{}
	for end := int64(0); len(found) < least || found[len(found)-1].offset+1 < end; {
		one, err := source.next(ctx)
		if err != nil {
			return found, fmt.Errorf("%d of %d records read: %w", len(found), least, err)
		}
		found = append(found, one)
		if len(found) == least {
			if end, err = s.offset(topic, 0, latest); err != nil {
				return found, err
			}
		}
	}
	return found, nil
}

func (s *suite) holds(what, topic string, from int64, values []string, portion int32) error {
	found, err := s.read(topic, from, len(values), portion)
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	read := []string{}
	for _, one := range found {
		read = append(read, one.value)
	}
	return same(what, values, read)
}

func (s *suite) defaults() error {
	return s.through(strings.Split(os.Args[1], ","), security{}, (*suite).firstUse)
}

// firstUse creates a topic.
func (s *suite) firstUse() error {
	sent := record{
		topic: "go-" + s.name + "-defaults", millis: 1234567890123, key: "key", value: "value",
		headers: []header{{"h", []byte{0, 255}}, {"h", nil}},
	}
	offsets, err := s.produce(settings{autoCreate: true}, sent)
	if err != nil {
		return err
	}
	found, err := s.read(sent.topic, earliest, 1, 0)
	return first(err, same("acknowledged offsets", []int64{0}, offsets), same("records", []record{sent}, found))
}

func (s *suite) compression() error {
	for _, codec := range []string{"none", "gzip", "snappy", "lz4", "zstd"} {
		topic, err := s.make(codec, nil)
		if err != nil {
			return err
		}
		values := numbers(0, 100)
		for i := range values {
			values[i] += strings.Repeat(" river", 100)
		}
		to, err := s.producer(settings{codec: codec})
		if err != nil {
			return err
		}
		_, err = send(to, records(topic, values)...)
		ratio := to.ratio() // closing throws the figures away
		to.close()
		what := fmt.Sprintf("%s made it smaller (%.2f times)", codec, ratio)
		if err = first(err, same(what, codec != "none", ratio > 1),
			s.holds(codec, topic, earliest, values, 0)); err != nil {
			return err
		}
	}
	return nil
}

func (s *suite) acks() error {
	for _, acks := range []string{"0", "1", "all", "idempotent"} {
		topic, err := s.make("acks-"+acks, nil)
		if err != nil {
			return err
		}
		offsets, err := s.produce(settings{acks: acks}, records(topic, numbers(0, 100))...)
		if err = first(err, s.holds("acks="+acks, topic, earliest, numbers(0, 100), 0)); err != nil {
			return err
		}
		for i, offset := range offsets {
			// Without an answer, each library makes up an offset of its own.
			if acks != "0" && offset != int64(i) {
				return fmt.Errorf("acks=%s: record %d was acknowledged at offset %d", acks, i, offset)
			}
		}
	}
	return nil
}

func (s *suite) offsets() error {
	topic, err := s.make("offsets", nil)
	if err != nil {
		return err
	}
	all := records(topic, numbers(0, 10))
	for i := range all {
		all[i].millis = 1000 * int64(i+1)
	}
	// The end moves once the replicas have the records, which not every library waits for by itself.
	if _, err = s.produce(settings{acks: "all"}, all...); err != nil {
		return err
	}
	// What is asked for, then the first record that is as new.
	for asked, expected := range map[int64]int64{earliest: 0, latest: 10, 1: 0, 5000: 4, 5001: 5, 10001: -1} {
		found, err := s.offset(topic, 0, asked)
		if err = first(err, same(fmt.Sprint("offset at ", asked), expected, found)); err != nil {
			return err
		}
	}
	_, beyond := s.read(topic, 1000, 1, 0)
	return first(s.holds("read from the earliest on", topic, earliest, numbers(0, 10), 0),
		s.holds("read from offset 7 on", topic, 7, numbers(7, 10), 0),
		refused("read beyond the end", offsetOutOfRange, beyond))
}

func (s *suite) largeRecords() error {
	topic, err := s.make("large", nil)
	if err != nil {
		return err
	}
	to, err := s.producer(settings{codec: "none", maxBytes: 3_000_000})
	if err != nil {
		return err
	}
	defer to.close()
	values := numbers(0, 3)
	for i := range values {
		values[i] = strings.Repeat(values[i], 1_000_000)
		// One at a time, so that each is a batch.
		if _, err = send(to, record{topic: topic, value: values[i]}); err != nil {
			return err
		}
	}
	_, err = send(to, record{topic: topic, value: strings.Repeat("x", 2_000_000)})
	// A record is returned however little is asked for.
	return first(refused("2 MB", messageTooLarge, err), s.holds("1 MB", topic, earliest, values, 0),
		s.holds("1 MB in small portions", topic, earliest, values, 1000))
}

func (s *suite) administration() error {
	hour, two, one := "3600000", "7200000", "1"
	topic := "go-" + s.name + "-admin"
	brokers, err := s.brokers()
	if err = first(err, same("brokers", 3, brokers),
		s.create(topic, 2, map[string]*string{"retention.ms": &hour, "min.insync.replicas": &one})); err != nil {
		return err
	}
	replicas := func() ([]int, error) {
		found, err := s.topics()
		return found[topic], err
	}
	configs := func() (map[string]string, error) { return s.configs(topic) }
	if err = first(refused("created again", topicAlreadyExists, s.create(topic, 2, nil)),
		soon("replicas", []int{3, 3}, replicas),
		soon("configs", map[string]string{"retention.ms": hour, "min.insync.replicas": one}, configs)); err != nil {
		return err
	}
	if err = first(s.alter(topic, "retention.ms", &two), s.alter(topic, "min.insync.replicas", nil),
		soon("altered configs", map[string]string{"retention.ms": two}, configs),
		s.grow(topic, 4), soon("partitions", []int{3, 3, 3, 3}, replicas)); err != nil {
		return err
	}
	if _, err = s.produce(settings{acks: "all"}, records(topic, numbers(0, 10))...); err != nil {
		return err
	}
	return first(s.trim(topic, 6), s.holds("records that are left", topic, earliest, numbers(6, 10), 0), s.remove(topic),
		soon("listed after it was deleted", false, func() (bool, error) { return s.listed(topic) }),
		refused("deleted again", unknownTopic, s.remove(topic)))
}

func (s *suite) recreatedTopic() error {
	topic, err := s.make("recreated", nil)
	if err != nil {
		return err
	}
	if _, err = s.produce(settings{}, records(topic, numbers(0, 10))...); err != nil {
		return err
	}
	if err = first(s.holds("before", topic, earliest, numbers(0, 10), 0), s.remove(topic),
		soon("listed after it was deleted", false, func() (bool, error) { return s.listed(topic) })); err != nil {
		return err
	}
	if _, err = s.make("recreated", nil); err != nil {
		return err
	}
	offsets, err := s.produce(settings{}, records(topic, numbers(100, 103))...)
	_, beyond := s.read(topic, 10, 1, 0)
	return first(err, same("offsets", []int64{0, 1, 2}, offsets), s.holds("after", topic, earliest, numbers(100, 103), 0),
		refused("read where the old one ended", offsetOutOfRange, beyond))
}

func (s *suite) control(arguments ...string) (string, error) {
	command := exec.Command(s.cluster, arguments...)
	command.Stderr = os.Stderr
	output, err := command.Output()
	return strings.TrimSpace(string(output)), err
}

func (s *suite) leaderKilled() (err error) {
	const more = 500
	two := "2"
	topic, err := s.make("killed", map[string]*string{"min.insync.replicas": &two})
	if err != nil {
		return err
	}
	to, err := s.producer(settings{acks: "idempotent"})
	if err != nil {
		return err
	}
	var acknowledged, enough atomic.Int64
	enough.Store(1 << 60)
	room, failures := make(chan struct{}, 50), make(chan error, 1)
	killed := make(chan string, 1)
	kill := func() {
		id, err := s.control("kill-leader", s.folder, topic, "0")
		if err != nil {
			select {
			case failures <- fmt.Errorf("the leader was not killed: %w", err):
			default:
			}
		}
		enough.Store(acknowledged.Load() + more)
		killed <- id
	}
	sent := 0
	for err == nil && acknowledged.Load() < enough.Load() {
		select {
		case err = <-failures:
		case <-time.After(patience):
			err = fmt.Errorf("nothing was acknowledged for %v, after %d records", patience, acknowledged.Load())
		case room <- struct{}{}:
			to.send(record{topic: topic, value: strconv.Itoa(sent)}, func(_ record, err error) {
				if err != nil {
					select {
					case failures <- err:
					default:
					}
				} else if acknowledged.Add(1) == more {
					go kill()
				}
				<-room
			})
			sent++
		}
	}
	to.close()
	if acknowledged.Load() >= more {
		// Whatever came of it, the next client finds three servers.
		if id := <-killed; id != "" {
			defer func() {
				_, restarted := s.control("restart", s.folder, id)
				err = first(err, restarted)
			}()
		}
	}
	select {
	case failure := <-failures:
		err = first(err, failure)
	default:
	}
	return first(err, s.holds("records, each once and in order", topic, earliest, numbers(0, sent), 0))
}
