package bearer

import (
	"context"
	"errors"

	"github.com/tidewire/tidewire/proto/wire"
)

// ErrLate matches the error of a call that has failed for lack of a valid token, if the source can still give one. A
// client or a command that is running waits for that token.
var ErrLate = errors.New("the next token is late")

// Late reports whether the client should wait for a newer token, after a node has refused t with the code AUTH and the
// given detail. failing is the error of the token source, if it currently fails. k may be nil.
func (k *Keeper) Late(ctx context.Context, t Token, detail wire.Detail) (late bool, failing error) {
	// No new token helps if an ACL denies the holder everything, or if the keeper has a fixed token.
	if detail == wire.DetailShutOut || !k.Renews() {
		return false, nil
	}
	// The source is failing, and may have a valid token when it works again.
	if err := k.Refused(t); err != nil {
		return true, err
	}
	// An issuer renews JWTs by itself, so a newer one is expected.
	if t.IsJWT() {
		return true, nil
	}
	next, err := k.Get(ctx) // any other token changes only if an operator replaces it
	return err != nil || next.Text != t.Text, nil
}
