package kafka

import (
	"net"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kversion"
)

// startKfake starts three brokers of kfake behind a proxy. They offer the versions of Kafka 2.8, in which a Produce request names its topics.
func startKfake(t *testing.T, p *proxy) *cluster {
	fake, err := kfake.NewCluster(kfake.NumBrokers(3), kfake.MaxVersions(kversion.V2_8_0()), kfake.ListenFn(func(network, address string) (net.Listener, error) {
		l, err := net.Listen(network, address)
		if err != nil {
			return nil, err
		}
		return advertised{l, p.port(l.Addr().String())}, nil
	}))
	must(t, err)
	t.Cleanup(fake.Close)
	c := &cluster{access: access{seeds: fake.ListenAddrs()}}
	c.client = c.connect(t)
	return c
}

// advertised is a listener that names another address as its own.
type advertised struct {
	net.Listener
	address net.Addr
}

func (a advertised) Addr() net.Addr { return a.address }
