package port

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"syscall"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/failures"
	"github.com/tidewire/tidewire/broker/internal/peer/sniff"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/proto/wire"
)

// listenKafka binds Config.KafkaAddress, which serves the same protocols as the client port. In dev mode, it is no error
// if that port is taken.
func (pt *Port) listenKafka() error {
	cfg := pt.Config()
	if !cfg.KafkaEnabled || cfg.KafkaAddress == "" {
		return nil
	}
	l, err := pt.Host.Listen(cfg.KafkaAddress)
	switch {
	case err == nil:
		pt.bootstrap = newAcceptor(pt, l)
	case cfg.Dev && errors.Is(err, syscall.EADDRINUSE):
		pt.Log.Info("Kafka clients are served only at the node's own address, as the port is taken",
			zap.String("address", cfg.KafkaAddress))
	default:
		return fmt.Errorf("for Kafka clients: %w", err)
	}
	return nil
}

// KafkaAddr returns the bootstrap address for Kafka clients, or nil if the node does not serve them.
func (pt *Port) KafkaAddr() net.Addr {
	switch {
	case !pt.Config().KafkaEnabled:
		return nil
	case pt.bootstrap != nil:
		return pt.bootstrap.listener.Addr()
	}
	return pt.Bound
}

// ServesKafka reports whether the node serves a client that has begun with Kafka's protocol. If not, it logs that, as
// the client cannot be told.
func (pt *Port) ServesKafka(client netip.AddrPort) bool {
	serves := pt.Config().KafkaEnabled
	if !serves {
		const why = "a client seems to speak Kafka's protocol, which this node serves only with the setting kafka.enabled"
		pt.Log.Info(why, zap.Stringer("client", client))
		pt.Failures.Add(failures.Refusal("", &auth.Identity{Remote: client}, "",
			wire.CodeUnsupported.String(), why, wire.About{}))
	}
	return serves
}

// MayBeKafka reports whether a connection that has sent only these bytes may be that of a Kafka client. It must get no
// native frame: the client would read the first bytes as a length of hundreds of MiB, and allocate that much.
func (pt *Port) MayBeKafka(first []byte) bool {
	return pt.Config().KafkaEnabled && (len(first) == 0 || sniff.Of(first) == sniff.Kafka)
}
