package peer

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// DialError returns why the last attempt to connect to a server has failed, if the cause is its name or the handshake.
func (ps *Peers) DialError(to raft.ServerID) string {
	last, _ := ps.dialErrors.Load(to)
	err, _ := last.(error)
	_, name := errors.AsType[*net.DNSError](err)
	_, certificate := errors.AsType[*tls.CertificateVerificationError](err)
	_, invalid := errors.AsType[x509.CertificateInvalidError](err)
	_, plain := errors.AsType[tls.RecordHeaderError](err)
	_, setting := errors.AsType[*env.ClusterError](err)
	if refusal, is := errors.AsType[*wire.Error](err); is && !refusal.Retriable() || name || certificate || invalid || plain || setting {
		return err.Error()
	}
	return ""
}
