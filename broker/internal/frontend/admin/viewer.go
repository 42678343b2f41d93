package admin

import (
	"context"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// viewer decides which streams, consumers and clients one caller may know of. Only one goroutine at a time may use it.
type viewer struct {
	catalog        *catalog.State
	sees           func(*catalog.Stream) bool
	mayListFilters func(filters []string) bool // whether it may see a consumer with these filters
	mayReadFilters func(filters []string) bool // whether it may see the contents of records with these subjects
	seesAllClients bool                        // it may see the clients of all users
	user           string                      // it may see the refusals and credentials of this principal in any case

	loadConsumers func() []api.ConsumerState // asks all nodes for their consumers
	listed        map[api.ConsumerIn]bool    // which consumers listable has shown or hidden; nil: not loaded
}

// viewerOf returns the viewer for the caller in ctx.
func (s *Server) viewerOf(ctx context.Context) *viewer { return s.viewerFor(ctx, calls.Caller(ctx)) }

// viewerFor returns the viewer for an identity.
func (s *Server) viewerFor(ctx context.Context, id *auth.Identity) *viewer {
	caller := s.engine.As(*id)
	reads := func(filters []string) bool { return caller.Could(auth.Read, "", filters...) }
	v := &viewer{
		catalog:        s.state(),
		sees:           s.guard.Sees(id),
		mayListFilters: reads,
		mayReadFilters: reads,
		seesAllClients: caller.Could(auth.DescribeClients, ""),
		user:           id.Principal(),
	}
	v.loadConsumers = func() []api.ConsumerState {
		read, _ := s.startDiskRead(ctx, v.catalog, s.allConsumers)()
		return read.consumers
	}
	return v
}

// nodeViewer returns the viewer for the node's own checks. It sees everything but the contents of records.
func nodeViewer(state *catalog.State) *viewer {
	return &viewer{
		catalog:        state,
		seesAllClients: true,
		sees:           func(*catalog.Stream) bool { return true },
		mayListFilters: func([]string) bool { return true },
		mayReadFilters: func([]string) bool { return false },
	}
}

func (v *viewer) seesStream(st *catalog.Stream) bool { return st != nil && v.sees(st) }
func (v *viewer) hides(stream string) bool           { return !v.seesStream(v.catalog.Stream(stream)) }
func (v *viewer) seesUser(user string) bool {
	return v.seesAllClients || (v.user != "" && auth.NameIn(v.user) == user)
}

// mayList implements scope.Rights. It audits nothing: a list is no attempt to use what it leaves out.
func (v *viewer) mayList(_ auth.Action, _ string, filters ...string) error {
	if !v.mayListFilters(filters) {
		return auth.ErrDenied
	}
	return nil
}

// listable returns the consumers that ListConsumers would show. It records each decision in v.listed, and overwrites
// the slice all.
func (v *viewer) listable(all []api.ConsumerState) (shown []*consumerSet) {
	v.listed = make(map[api.ConsumerIn]bool)
	mark := func(states []api.ConsumerState, listed bool) {
		for i := range states {
			v.listed[api.ConsumerIn{Stream: states[i].Stream.ID, Name: states[i].Name}] = listed
		}
	}
	all = slices.DeleteFunc(all, func(c api.ConsumerState) bool { return !v.sees(c.Stream) })
	const (
		hidden  = false
		visible = true
	)
	mark(all, hidden)
	for name, states := range byName(v.catalog, all, func(string) bool { return true }) {
		set := &consumerSet{name: name}
		set.defined, set.states = filterPermitted(v.catalog, name, states, v.mayList, toView)
		if !set.empty() {
			mark(set.states, visible)
			shown = append(shown, set)
		}
	}
	return shown
}

// seesConsumer reports whether the caller may know of a consumer of a stream. One whose filters are unknown, such as a
// Kafka group before its first commit, counts as a reader of the whole stream.
func (v *viewer) seesConsumer(st *catalog.Stream, name string) bool {
	if !v.seesStream(st) {
		return false
	}
	if v.listed == nil && !v.mayListFilters([]string{">"}) {
		v.listable(v.loadConsumers()) // fills v.listed
	}
	if listed, known := v.listed[api.ConsumerIn{Stream: st.ID, Name: name}]; known {
		return listed
	}
	return v.mayListFilters(st.AllSubjects())
}

func (v *viewer) seesForecast(c *adminv1.ConsumerForecast) bool {
	return v.seesConsumer(v.catalog.Stream(c.Stream), c.Consumer)
}
