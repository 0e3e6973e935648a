// Listeners that serve only those who say who they are.

package main

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// Those of tests/clients/cluster.
const user, password = "alice", "Moldau-430"

func (s *suite) secured() error {
	inside := filepath.Join(s.folder, "secured")
	authority, err := os.ReadFile(filepath.Join(inside, "ca.pem"))
	if err != nil {
		return err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority)
	own, err := tls.LoadX509KeyPair(filepath.Join(inside, "admin.pem"), filepath.Join(inside, "admin.pem"))
	if err != nil {
		return err
	}
	topic := "go-" + s.name + "-secured"
	sent := []string{}
	for _, one := range []struct {
		listener string
		how      security
	}{
		{"SASL_SSL", security{&tls.Config{RootCAs: roots}, password}},
		{"SSL", security{&tls.Config{RootCAs: roots, Certificates: []tls.Certificate{own}}, ""}},
	} {
		values := numbers(len(sent), len(sent)+10)
		sent = append(sent, values...)
		servers, err := listener(inside, one.listener)
		if err != nil {
			return err
		}
		if err = s.through(servers, one.how, func(one *suite) error {
			_, err := one.produce(settings{acks: "all", autoCreate: true}, records(topic, values)...)
			return first(err, one.holds("records", topic, earliest, sent, 0))
		}); err != nil {
			return fmt.Errorf("%s: %w", one.listener, err)
		}
	}
	wrong := security{&tls.Config{RootCAs: roots}, "wrong"}
	servers, err := listener(inside, "SASL_SSL")
	if err != nil {
		return err
	}
	if s.through(servers, wrong, func(one *suite) error { _, err := one.topics(); return err }) == nil {
		return errors.New("a wrong password is accepted")
	}
	if s.name == "sarama" {
		return fmt.Errorf("%w: tested with PLAIN, because SCRAM needs a separate library", errBut)
	}
	return nil
}

// listener has the addresses of one of these.
func listener(inside, name string) ([]string, error) {
	servers, err := os.ReadFile(filepath.Join(inside, name))
	return strings.Split(string(servers), ","), err
}

// through does something with a client of its own.
func (s *suite) through(servers []string, how security, do func(*suite) error) error {
	opened, err := s.open(servers, how)
	if err != nil {
		return err
	}
	defer opened.close()
	return do(&suite{opened, s.open, s.name, s.folder, s.cluster})
}
