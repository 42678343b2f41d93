package env

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/internal/catalog"
)

// emptyPatience is how long a node waits for the catalog's leader before it says that no stream matches.
const emptyPatience = time.Second

// Matching returns the living streams that match.
func Matching(state *catalog.State, match func(*catalog.Stream) bool) (found []*catalog.Stream) {
	for _, st := range state.Living() {
		if match(st) {
			found = append(found, st)
		}
	}
	return found
}

// FindStreams is Matching, and also returns the catalog that it has used. With confirm, it tries the current catalog if
// state has no such stream. unconfirmed says that the catalog's leader did not answer.
func (env *Env) FindStreams(ctx context.Context, state *catalog.State, confirm bool,
	match func(*catalog.Stream) bool) (_ *catalog.State, found []*catalog.Stream, unconfirmed bool) {
	found = Matching(state, match)
	if len(found) > 0 || !confirm {
		return state, found, false
	}
	ctx, cancel := context.WithTimeout(ctx, emptyPatience)
	defer cancel()
	unconfirmed = env.Catalog.Confirm(ctx) != nil
	state = env.Catalog.State()
	return state, Matching(state, match), unconfirmed
}
