package mirror

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Kafka has the connections to a Kafka cluster, or to a Tidewire cluster in Kafka's protocol.
type Kafka struct {
	client  *kgo.Client
	timeout time.Duration
}

// kafkaRetries is how often the library repeats a request. It is low, because the mirror's next round tries again,
// and the user sees the error meanwhile.
const kafkaRetries = 2

// NewKafka returns a client of the brokers, which connects with its first request. timeout is for each request.
func NewKafka(brokers []string, timeout time.Duration, options ...kgo.Opt) (*Kafka, error) {
	defaults := []kgo.Opt{
		kgo.SeedBrokers(brokers...),
		kgo.ClientID("tidewire-mirror"),
		kgo.DisableClientMetrics(),
		kgo.BrokerMaxReadBytes(1 << 30), // the library's highest limit: a record of any size must reach Mirror.Oversize
		kgo.RequestRetries(kafkaRetries),
		kgo.RetryBackoffFn(func(int) time.Duration { return 100 * time.Millisecond }),
	}
	client, err := kgo.NewClient(append(defaults, options...)...)
	if err != nil {
		return nil, err
	}
	return &Kafka{client: client, timeout: timeout}, nil
}

// Ping returns an error unless a broker answers and accepts the credentials.
func (k *Kafka) Ping(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, k.timeout)
	defer cancel()
	return k.client.Ping(ctx)
}

// Close ends the connections.
func (k *Kafka) Close() { k.client.Close() }

// Request implements kmsg.Requestor. The library finds the brokers that a request concerns.
func (k *Kafka) Request(ctx context.Context, request kmsg.Request) (kmsg.Response, error) {
	return k.ask(ctx, k.client, request)
}

// ask sends a request with the timeout, and wraps its error as kafkaError does.
func (k *Kafka) ask(ctx context.Context, to kmsg.Requestor, request kmsg.Request) (kmsg.Response, error) {
	ctx, cancel := context.WithTimeout(ctx, k.timeout)
	defer cancel()
	answer, err := to.Request(ctx, request)
	return answer, kafkaError(kmsg.NameForKey(request.Key()), err)
}

// kafkaError prefixes err with what has failed. It also wraps errDenied if the credentials or permissions are at
// fault. It returns nil for nil.
func kafkaError(what string, err error) error {
	if err == nil {
		return nil
	}
	for _, denied := range []error{
		kerr.SaslAuthenticationFailed,
		kerr.TopicAuthorizationFailed,
		kerr.GroupAuthorizationFailed,
		kerr.ClusterAuthorizationFailed,
	} {
		if errors.Is(err, denied) {
			return fmt.Errorf("%w: %s: %w", errDenied, what, err)
		}
	}
	return fmt.Errorf("%s: %w", what, err)
}

// codeError turns the error code of a Kafka response into an error, as kafkaError does. It returns nil for code 0.
func codeError(code int16, format string, args ...any) error {
	if code == 0 {
		return nil
	}
	return kafkaError(fmt.Sprintf(format, args...), kerr.ErrorForCode(code))
}
