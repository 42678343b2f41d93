package failures

import (
	"errors"
	"syscall"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/internal/diagnose"
)

// ConnectionEnded counts a client's connection if the kernel has ended it because the client's host does not answer.
func (b *Book) ConnectionEnded(id *auth.Identity, err error) {
	if !id.Node && (errors.Is(err, syscall.ETIMEDOUT) || errors.Is(err, syscall.EHOSTUNREACH)) {
		host := id.Remote.Addr()
		b.Add(diagnose.Failure{Cause: diagnose.Cause{Kind: diagnose.ClientLost, Client: host.String()}, Host: host})
	}
}
