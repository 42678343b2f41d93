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

// DialError returns why the last attempt to connect to a server has failed, if the cause needs an operator: a name that
// does not resolve, a TLS problem, a setting, or a final refusal. Otherwise it returns "".
func (ps *Peers) DialError(to raft.ServerID) string {
	last, _ := ps.dialErrors.Load(to)
	err, _ := last.(error)
	_, badName := errors.AsType[*net.DNSError](err)
	_, unverified := errors.AsType[*tls.CertificateVerificationError](err)
	_, invalid := errors.AsType[x509.CertificateInvalidError](err)
	_, withoutTLS := errors.AsType[tls.RecordHeaderError](err)
	_, badSetting := errors.AsType[*env.ClusterError](err)
	refusal, isRefusal := errors.AsType[*wire.Error](err)
	refusedForGood := isRefusal && !refusal.Retriable()
	if refusedForGood || badName || unverified || invalid || withoutTLS || badSetting {
		return err.Error()
	}
	return ""
}
