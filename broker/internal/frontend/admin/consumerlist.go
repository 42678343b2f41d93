package admin

import (
	"context"
	"encoding/base64"
	"iter"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// The default and the largest number of names in a page of ListConsumers.
const (
	defaultConsumerPage = 100
	maxConsumerPage     = 1000
)

// ListConsumers implements adminv1.ConsumerServiceServer. It leaves out what GetConsumer would refuse the caller.
func (s *Server) ListConsumers(
	ctx context.Context, r *adminv1.ListConsumersRequest,
) (*adminv1.ListConsumersResponse, error) {
	after, err := base64.RawURLEncoding.DecodeString(r.PageToken)
	if err != nil {
		return nil, badField("page_token", "did not come from ListConsumers: begin without one")
	}
	staleCatalogErr := s.engine.ConfirmCatalog(ctx)
	l := consumerList{request: r, room: min(int(r.PageSize), maxConsumerPage), out: new(adminv1.ListConsumersResponse)}
	if l.room <= 0 {
		l.room = defaultConsumerPage
	}
	ask := api.ConsumerRange{After: string(after), Most: l.room + 1} // the extra name tells whether a page follows
	if st := s.state().Stream(r.Stream); st != nil {
		ask.Stream = st.ID
	}
	for {
		page := s.consumers.Page(ctx, ask)
		l.add(s.viewerOf(ctx), ask, page)
		if l.out.NextPageToken != "" || page.Through == "" {
			break
		}
		// The page is not full, because the caller may not see some of the names. Continue here, because a page token
		// would reveal a hidden name.
		ask.After = page.Through
		ask.Most = maxConsumerPage
		if len(page.Silent) > 0 {
			ask.Most = 0 // no limit: each further round would wait for the silent partitions again
		}
	}
	sees := s.streamVisibility(ctx)
	l.out.InCatalog = true
	l.out.Unanswered = unanswered(l.silent, func(st *catalog.Stream) bool { return l.wants(st) && sees(st) })
	if staleCatalogErr != nil && len(l.out.Unanswered) == 0 {
		// the list would look complete, but this node may not know all streams
		return nil, staleCatalogErr
	}
	return l.out, nil
}

// consumerList collects the answer to ListConsumers.
type consumerList struct {
	request *adminv1.ListConsumersRequest
	room    int // how many more names fit in the page
	silent  []api.SilentPartition
	out     *adminv1.ListConsumersResponse
}

func (l *consumerList) wants(st *catalog.Stream) bool {
	return l.request.Stream == "" || st.Name == l.request.Stream
}

// add adds the consumers of one page from the partitions to the response. If the response is full, it sets the next
// page token.
func (l *consumerList) add(v *viewer, asked api.ConsumerRange, page api.ConsumerPage) {
	out := l.out
	inPage := func(name string) bool { return asked.HasName(name, page.Through) }
	l.silent = append(l.silent, page.Silent...)
	found := slices.DeleteFunc(page.States, func(c api.ConsumerState) bool {
		return !inPage(c.Name) || !l.wants(c.Stream) || !v.sees(c.Stream)
	})
	for name, states := range byName(page.Catalog, found, inPage) {
		n := &consumerSet{name: name, silent: page.Silent}
		n.defined, n.states = filterPermitted(page.Catalog, name, states, v.mayList, toView)
		out.Withheld = out.Withheld || len(n.states) < len(states)
		if l.request.Stream != "" {
			n.defined = n.inStream(page.Catalog.Stream(l.request.Stream)).defined
		}
		if n.empty() {
			continue
		}
		l.room--
		if l.room < 0 {
			out.NextPageToken = base64.RawURLEncoding.EncodeToString([]byte(out.Consumers[len(out.Consumers)-1].Name))
			return
		}
		if !l.request.Separate {
			out.Consumers = append(out.Consumers, n.describe(withoutPartitions))
			continue
		}
		for _, g := range n.split() {
			one := g.describe(withoutPartitions)
			one.Kafka = slices.ContainsFunc(g.states, func(c api.ConsumerState) bool {
				return page.Kafka[api.ConsumerIn{Stream: c.Stream.ID, Name: name}]
			})
			out.Consumers = append(out.Consumers, one)
		}
	}
}

// byName sorts the states, and yields them name by name. It includes the wanted names of the catalog, which have no
// state if they read no stream or if no partition answers.
func byName(
	state *catalog.State, states []api.ConsumerState, wanted func(name string) bool,
) iter.Seq2[string, []api.ConsumerState] {
	slices.SortFunc(states, byPartition)
	var names []string
	for i := range states {
		names = append(names, states[i].Name)
	}
	names = slices.Compact(names)
	for c := range state.Consumers.All {
		if wanted(c.Name) {
			names = append(names, c.Name)
		}
	}
	slices.Sort(names)
	return func(yield func(string, []api.ConsumerState) bool) {
		for _, name := range slices.Compact(names) {
			n := 0
			for n < len(states) && states[n].Name == name {
				n++
			}
			if !yield(name, states[:n:n]) {
				return
			}
			states = states[n:]
		}
	}
}
