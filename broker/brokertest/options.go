package brokertest

import (
	"github.com/tidewire/tidewire/broker"
	client "github.com/tidewire/tidewire/client/go"
)

// Option changes what Start starts.
type Option func(*settings)

type settings struct {
	nodes   int
	changes []func(*broker.Config)
	client  []client.Option
}

// maxNodes keeps a wrong number from using up the files of the process.
const maxNodes = 9

// WithNodes starts a cluster of 1 to 9 nodes. With three, each stream has three replicas by default, and survives
// KillLeader.
func WithNodes(count int) Option { return func(s *settings) { s.nodes = count } }

// WithKafka makes each node serve Kafka clients too, at Cluster.Address.
func WithKafka() Option { return WithConfig(func(c *broker.Config) { c.KafkaEnabled = true }) }

// WithNATS makes each node serve NATS clients too, at Cluster.NATSAddress.
func WithNATS() Option { return WithConfig(func(c *broker.Config) { c.NATSAddress = anyPort }) }

// WithConfig changes the Config of each node before its first start, for example to turn Dev off. Start then sets
// DataDir and Logger, and for several nodes Secret and Join. It replaces each address that is "127.0.0.1:0" with one
// that the node keeps through restarts.
func WithConfig(change func(*broker.Config)) Option {
	return func(s *settings) { s.changes = append(s.changes, change) }
}

// WithClient gives options to the client that Start connects.
func WithClient(options ...client.Option) Option {
	return func(s *settings) { s.client = append(s.client, options...) }
}
