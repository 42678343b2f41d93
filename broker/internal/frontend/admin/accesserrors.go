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
		return &failure{
			id:      explain.BadRequest,
			reason:  "BAD_REQUEST",
			code:    codes.InvalidArgument,
			field:   "rule",
			message: err.Error(),
		}
	case errors.Is(err, catalog.ErrToken):
		return &failure{
			id:      explain.BadRequest,
			reason:  "BAD_REQUEST",
			code:    codes.InvalidArgument,
			field:   "token",
			message: err.Error(),
		}
	case errors.Is(err, catalog.ErrRevocation), errors.Is(err, ErrNoCertificates):
		return &failure{
			id:      explain.BadRequest,
			reason:  "BAD_REQUEST",
			code:    codes.InvalidArgument,
			field:   "key_id",
			message: err.Error(),
		}
	case errors.Is(err, catalog.ErrUnknownRule):
		return &failure{
			id:      explain.UnknownRule,
			reason:  "UNKNOWN_RULE",
			code:    codes.NotFound,
			message: err.Error(),
		}
	case errors.Is(err, catalog.ErrLockout):
		return &failure{
			id:      explain.Lockout,
			reason:  "LOCKOUT",
			code:    codes.FailedPrecondition,
			message: err.Error(),
		}
	case errors.Is(err, ErrNoTokens):
		return &failure{
			id:      explain.NoTokens,
			reason:  "NO_TOKENS",
			code:    codes.FailedPrecondition,
			message: err.Error(),
		}
	case errors.Is(err, api.ErrNoCA):
		return &failure{
			id:      explain.NoNodeCA,
			reason:  "NO_CA",
			code:    codes.FailedPrecondition,
			message: err.Error(),
		}
	}
	return nil
}
