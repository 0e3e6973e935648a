package main

import (
	"context"
	"encoding/binary"
	"net"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A fetchObserver is a dialer that notes the offset of the latest Fetch request: these clients do not expose their position.
type fetchObserver struct {
	offset atomic.Int64
}

type observedConnection struct {
	net.Conn
	observer *fetchObserver
	pending  []byte
}

func (o *fetchObserver) Dial(network, address string) (net.Conn, error) {
	return o.DialContext(context.Background(), network, address)
}

func (o *fetchObserver) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	connection, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return &observedConnection{Conn: connection, observer: o}, nil
}

func (c *observedConnection) Write(bytes []byte) (int, error) {
	c.pending = append(c.pending, bytes...)
	for len(c.pending) >= 4 {
		end := 4 + int(binary.BigEndian.Uint32(c.pending))
		if len(c.pending) < end {
			break
		}
		c.observer.observe(c.pending[4:end])
		c.pending = c.pending[end:]
	}
	return c.Conn.Write(bytes)
}

func (o *fetchObserver) observe(frame []byte) {
	header := kbin.Reader{Src: frame}
	if header.Int16() != kmsg.Fetch.Int16() {
		return
	}
	request := &kmsg.FetchRequest{Version: header.Int16()}
	header.Int32()          // correlation id
	header.NullableString() // client id
	if request.IsFlexible() {
		kmsg.SkipTags(&header)
	}
	for _, topic := range must(request, request.ReadFrom(header.Src)).Topics {
		for _, partition := range topic.Partitions {
			o.offset.Store(partition.FetchOffset)
		}
	}
}
