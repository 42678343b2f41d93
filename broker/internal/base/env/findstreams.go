package env

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/internal/catalog"
)

// findTimeout is how long a node waits for the catalog's leader before it says that no stream matches.
const findTimeout = time.Second

// Matching returns the streams that are not deleted and for which match returns true.
func Matching(state *catalog.State, match func(*catalog.Stream) bool) (found []*catalog.Stream) {
	for _, st := range state.Living() {
		if match(st) {
			found = append(found, st)
		}
	}
	return found
}

// FindStreams returns the streams of state that match. If there is none and confirm is set, it catches up with the
// catalog's leader, and searches again. It also returns the state that it has searched. unconfirmed says that the
// leader did not answer.
func (env *Env) FindStreams(ctx context.Context, state *catalog.State, confirm bool,
	match func(*catalog.Stream) bool) (_ *catalog.State, found []*catalog.Stream, unconfirmed bool) {
	found = Matching(state, match)
	if len(found) > 0 || !confirm {
		return state, found, false
	}
	ctx, cancel := context.WithTimeout(ctx, findTimeout)
	defer cancel()
	unconfirmed = env.Catalog.Confirm(ctx) != nil
	state = env.Catalog.State()
	return state, Matching(state, match), unconfirmed
}
