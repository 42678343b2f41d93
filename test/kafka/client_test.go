package kafka

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"os"
	"path/filepath"
	"time"
)

// client is a library or a program that speaks Kafka's protocol. It keeps its defaults, except those that would make a test wait.
type client struct {
	name       string
	codecs     []string // names as in Kafka's compression.type
	idempotent bool
	noHeaders  bool // it uses a format from before Kafka 0.11

	// produce returns when all records are acknowledged. The client chooses their partitions by their keys.
	produce func(ctx context.Context, a access, topic, codec string, records []record) error

	// consume reads as a member of a group, from the beginning if the group has no offsets. It commits the records for which got has returned.
	// When ctx ends, it leaves the group and returns nil. It may call got from several goroutines.
	consume func(ctx context.Context, a access, topics []string, group string, got func(record)) error
}

// allCodecs has the codecs in the order of their numbers.
var allCodecs = []string{"none", "gzip", "snappy", "lz4", "zstd"}

// often is how often clients send heartbeats, commit, and try again.
const often = 100 * time.Millisecond

// record is what all clients can write and read. No text has a space.
type record struct {
	topic      string
	partition  int32
	offset     int64
	key, value string
	header     string // NAME=VALUE of its only header
}

// The header of each record. kcat cannot give records different ones.
const headerName, headerValue = "origin", "scenario"

// access says where the brokers are, and how a client proves who it is.
type access struct {
	seeds     []string
	ca        string // file; "" means no TLS
	cert, key string // files
	token     string // the password for SASL PLAIN
}

// withCertificate returns the access of a client with a directory of `tidewire cert`.
func (a access) withCertificate(dir string) access {
	return access{seeds: a.seeds, ca: filepath.Join(dir, "ca.crt"), cert: filepath.Join(dir, "client.crt"), key: filepath.Join(dir, "client.key")}
}

func (a access) withToken(token string) access { return access{seeds: a.seeds, ca: a.ca, token: token} }

// tls returns nil if the brokers have no TLS.
func (a access) tls() (*tls.Config, error) {
	if a.ca == "" {
		return nil, nil
	}
	ca, err := os.ReadFile(a.ca)
	if err != nil {
		return nil, err
	}
	cfg := &tls.Config{RootCAs: x509.NewCertPool()}
	cfg.RootCAs.AppendCertsFromPEM(ca)
	if a.cert != "" {
		cfg.Certificates = make([]tls.Certificate, 1)
		cfg.Certificates[0], err = tls.LoadX509KeyPair(a.cert, a.key)
	}
	return cfg, err
}
