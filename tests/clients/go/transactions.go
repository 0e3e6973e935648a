// Transactions in two partitions: whole or not there, for one producer at a time, also while their coordinator is killed.

package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"
)

func (s *suite) transactions() error {
	topic, err := s.makePartitioned("transactions", 2, nil)
	if err != nil {
		return err
	}
	old, err := s.transactional(topic)
	if err != nil {
		return fmt.Errorf("the first producer: %w", err)
	}
	defer old.close()
	sent := []string{"committed", "committed too"}
	if err = first(old.write(both(topic, sent[0])...), old.end(true)); err != nil {
		return fmt.Errorf("the first transaction: %w", err)
	}
	if err = first(old.write(both(topic, "aborted")...), old.end(false)); err != nil {
		return fmt.Errorf("a transaction that is aborted: %w", err)
	}
	if err = first(old.write(both(topic, sent[1])...), old.end(true), s.committed(topic, sent)); err != nil {
		return fmt.Errorf("after an aborted transaction: %w", err)
	}

	// The second producer aborts what the first one has open, and the first one learns of it when it commits.
	if err = first(old.write(both(topic, "fenced")...), s.nothingBehind(topic, sent)); err != nil {
		return fmt.Errorf("an open transaction: %w", err)
	}
	newest, err := s.transactional(topic)
	if err != nil {
		return fmt.Errorf("the second producer: %w", err)
	}
	defer newest.close()
	if err = refused("the first producer, after the second one", producerFenced, old.end(true)); err != nil {
		return err
	}
	return s.coordinatorKilled(newest, topic, sent)
}

// both has a record for each partition.
func both(topic, value string) []record {
	return []record{{topic: topic, partition: 0, value: value}, {topic: topic, partition: 1, value: value}}
}

// nothingBehind these values is there for who reads committed records.
func (s *suite) nothingBehind(topic string, values []string) error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	source, err := s.reader(topic, 0, earliest, 0, true)
	if err != nil {
		return err
	}
	defer source.close()
	for range values {
		if _, err = source.next(ctx); err != nil {
			return err
		}
	}
	brief, stop := context.WithTimeout(ctx, 500*time.Millisecond)
	defer stop()
	found, err := source.next(brief)
	if errors.Is(err, context.DeadlineExceeded) {
		return nil
	}
	return first(err, fmt.Errorf("%q is read before its transaction ends", found.value))
}

// committed reads both partitions up to the last value. They keep their order, so nothing can follow that belongs before it.
func (s *suite) committed(topic string, values []string) error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for partition := range int32(2) {
		source, err := s.reader(topic, partition, earliest, 0, true)
		if err != nil {
			return err
		}
		found := []string{}
		for err == nil && (len(found) == 0 || found[len(found)-1] != values[len(values)-1]) {
			var one record
			one, err = source.next(ctx)
			found = append(found, one.value)
		}
		source.close()
		if err != nil {
			return fmt.Errorf("%d of %d transactions in partition %d: %w", len(found)-1, len(values), partition, err)
		}
		if err = same(fmt.Sprint("transactions in partition ", partition), values, found); err != nil {
			return err
		}
	}
	return nil
}

func (s *suite) coordinatorKilled(to transactional, topic string, sent []string) (err error) {
	type outcome struct {
		id  string
		err error
	}
	const before, after = 20, 20
	killing, killed := make(chan outcome, 1), (*outcome)(nil)
	for more := after; err == nil && more > 0; {
		if len(sent) == before {
			go func() {
				id, err := s.control("kill-coordinator", s.folder, topic)
				killing <- outcome{id, err}
			}()
		}
		select {
		case one := <-killing:
			killed, err = &one, one.err
		default:
		}
		if killed != nil {
			more--
		}
		value := strconv.Itoa(len(sent))
		if err = first(err, to.write(both(topic, value)...)); err == nil {
			err = to.end(true)
		}
		sent = append(sent, value)
	}
	if err != nil {
		err = fmt.Errorf("transaction %d, while the coordinator is killed: %w", len(sent), err)
	}
	if len(sent) > before && killed == nil {
		one := <-killing
		killed = &one
	}
	if err == nil {
		err = s.committed(topic, sent)
	}
	if killed != nil && killed.id != "" {
		// Whatever came of it, the next client finds three servers.
		_, restarted := s.control("restart", s.folder, killed.id)
		err = first(err, restarted)
	}
	return err
}
