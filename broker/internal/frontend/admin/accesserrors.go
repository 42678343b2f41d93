package admin

import (
	"errors"

	"google.golang.org/grpc/codes"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/text/explain"
)

// ErrNoTokens refuses to make a token that no node would accept.
var ErrNoTokens = errors.New("this node has no certificates, so it accepts no tokens: others could read them on the way")

// ErrNoCertificates refuses a revocation in a node that does not know who its callers are.
var ErrNoCertificates = errors.New("this node has no certificates, so it has none to revoke")

// accessFailure returns the failure for an error about rules or tokens that has no code in the wire protocol, or nil.
func accessFailure(err error) *failure {
	switch {
	case errors.Is(err, auth.ErrRule), errors.Is(err, auth.ErrQuota):
		return &failure{explain.BadRequest, "BAD_REQUEST", codes.InvalidArgument, "rule", err.Error()}
	case errors.Is(err, catalog.ErrToken):
		return &failure{explain.BadRequest, "BAD_REQUEST", codes.InvalidArgument, "token", err.Error()}
	case errors.Is(err, catalog.ErrRevocation), errors.Is(err, ErrNoCertificates):
		return &failure{explain.BadRequest, "BAD_REQUEST", codes.InvalidArgument, "key_id", err.Error()}
	case errors.Is(err, catalog.ErrUnknownRule):
		return &failure{explain.UnknownRule, "UNKNOWN_RULE", codes.NotFound, "", err.Error()}
	case errors.Is(err, catalog.ErrLockout):
		return &failure{explain.Lockout, "LOCKOUT", codes.FailedPrecondition, "", err.Error()}
	case errors.Is(err, ErrNoTokens):
		return &failure{explain.NoTokens, "NO_TOKENS", codes.FailedPrecondition, "", err.Error()}
	case errors.Is(err, api.ErrNoCA):
		return &failure{explain.NoNodeCA, "NO_CA", codes.FailedPrecondition, "", err.Error()}
	}
	return nil
}
