// Calls the Go library that its argument names on behalf of the chaos tool. tests/chaos/src/clients/session.rs defines the protocol.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	pollTimeout    = 200 * time.Millisecond
	pollRecordsMax = 500
	// Sarama and kafka-go give up within seconds by default. With these, they wait for two minutes like the other libraries.
	retryBackoff = 250 * time.Millisecond
	retriesMax   = 480
)

type client interface {
	execute(ctx context.Context, command string, args []string) error
	close()
}

var libraries = map[string]func(*events) client{
	"franz-go": func(e *events) client { return &franzClient{events: e} },
	"sarama":   func(e *events) client { return &saramaClient{events: e} },
	"kafka-go": func(e *events) client { return &kafkaGoClient{events: e} },
}

func main() {
	log.SetFlags(log.Ltime | log.Lmicroseconds)
	newClient := libraries[os.Args[1]]
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	go func() {
		for {
			go serve(must(listener.Accept()), newClient)
		}
	}()
	fmt.Println(listener.Addr().(*net.TCPAddr).Port)
	must(io.ReadAll(os.Stdin))
}

func serve(connection net.Conn, newClient func(*events) client) {
	defer connection.Close()
	pending := new(events)
	client := newClient(pending)
	defer client.close()
	for input := bufio.NewScanner(connection); input.Scan(); {
		words := strings.Fields(input.Text())
		if err := client.execute(context.Background(), words[0], words[1:]); err != nil {
			pending.emit("failed %q", err)
		} else {
			pending.emit("ok")
		}
		if _, err := connection.Write(pending.take()); err != nil {
			log.Print("the tool has closed a session: ", err)
			return
		}
	}
}

// events holds the lines of the next reply.
type events struct {
	mutex sync.Mutex
	lines []byte
}

func (e *events) emit(format string, args ...any) {
	e.mutex.Lock()
	defer e.mutex.Unlock()
	e.lines = fmt.Appendf(e.lines, format+"\n", args...)
}

func (e *events) emitDelivery(number string, offset int64, err error) {
	if err != nil {
		e.emit("undelivered %s %q", number, err)
	} else {
		e.emit("delivered %s %d", number, offset)
	}
}

func (e *events) emitRecord(partition int32, offset int64, value []byte) {
	e.emit("record %d %d %s", partition, offset, base64.StdEncoding.EncodeToString(value))
}

func (e *events) take() []byte {
	e.mutex.Lock()
	defer e.mutex.Unlock()
	lines := e.lines
	e.lines = nil
	return lines
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func number(text string) int64 { return must(strconv.ParseInt(text, 10, 64)) }

func milliseconds(text string) time.Duration { return time.Duration(number(text)) * time.Millisecond }

func decode(value string) []byte { return must(base64.StdEncoding.DecodeString(value)) }

func parsePairs(pairs []string) map[string]string {
	values := map[string]string{}
	for _, pair := range pairs {
		name, value, _ := strings.Cut(pair, "=")
		values[name] = value
	}
	return values
}

func trust(authority string) *tls.Config {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(must(os.ReadFile(authority)))
	return &tls.Config{RootCAs: roots}
}
