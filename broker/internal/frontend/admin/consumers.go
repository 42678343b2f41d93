package admin

import (
	"cmp"
	"context"
	"encoding/base64"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/api"
	"github.com/tidewire/tidewire/cluster"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Consumers answers questions about the consumers in all partitions. Its methods are safe for concurrent use.
type Consumers interface {
	// Consumers returns the state of the consumer with this name in each partition that has it, or of all consumers if name is empty. silent are
	// the partitions that did not answer: they may have it too.
	Consumers(ctx context.Context, name string) (found []api.ConsumerState, silent []api.SilentPartition)
	// ChangeConsumer moves or removes a consumer. It returns the states before the change, of the partitions where it was made. err can
	// also say that some nodes do not answer.
	ChangeConsumer(ctx context.Context, change api.ConsumerChange) (changed []api.ConsumerState, err error)
	// Redrive publishes dead letters again.
	Redrive(ctx context.Context, r api.Redrive) (api.Redriven, error)
}

func byPartition(a, b api.ConsumerState) int {
	return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Stream.Name, b.Stream.Name), cmp.Compare(a.Partition, b.Partition))
}

// ListConsumers implements adminv1.ConsumerServiceServer. It leaves out what GetConsumer would refuse the caller.
func (s *Server) ListConsumers(ctx context.Context, r *adminv1.ListConsumersRequest) (*adminv1.ListConsumersResponse, error) {
	all, err := s.node.Consumers()
	if err != nil {
		return nil, err
	}
	after, err := base64.RawURLEncoding.DecodeString(r.PageToken)
	if err != nil {
		return nil, badField("page_token", "did not come from ListConsumers: begin without one")
	}
	unconfirmed := s.node.Confirm(ctx)
	found, silent := all.Consumers(ctx, "")
	var kafka map[string][]uint64
	if r.Separate {
		var unknown []api.SilentPartition
		if kafka, unknown = s.node.KafkaStreams(ctx); len(silent) == 0 {
			silent = unknown
		}
	}
	sees := s.sees(ctx)
	found = slices.DeleteFunc(found, func(c api.ConsumerState) bool {
		return c.Name <= string(after) || r.Stream != "" && c.Stream.Name != r.Stream || !sees(c.Stream)
	})
	slices.SortFunc(found, byPartition)
	size := int(r.PageSize)
	if size <= 0 {
		size = 100
	}
	out := &adminv1.ListConsumersResponse{Unanswered: unanswered(silent, func(st *cluster.Stream) bool { return (r.Stream == "" || st.Name == r.Stream) && sees(st) })}
	if unconfirmed != nil && len(out.Unanswered) == 0 { // the list would look complete, but this node may not know all streams
		return nil, unconfirmed
	}
	v := s.viewerOf(ctx)
	catalog, listed := s.node.State(), 0
	for _, name := range namesAfter(string(after), catalog, found) {
		n, count := &named{name: name, silent: silent}, 0
		if len(found) > 0 && found[0].Name == name {
			count = ofFirst(found)
		}
		n.defined, n.states = usable(catalog, name, found[:count], v.mayList, toLook)
		if found, out.Withheld = found[count:], out.Withheld || len(n.states) < count; r.Stream != "" {
			n.defined = n.in(catalog.Stream(r.Stream)).defined
		}
		if n.empty() {
			continue
		}
		if listed++; listed > min(size, 1000) {
			out.NextPageToken = base64.RawURLEncoding.EncodeToString([]byte(out.Consumers[len(out.Consumers)-1].Name))
			break
		}
		each := []*named{n}
		if r.Separate {
			each = n.each()
		}
		for _, g := range each {
			one := g.describe(false)
			one.Kafka = slices.ContainsFunc(g.states, func(c api.ConsumerState) bool { return slices.Contains(kafka[c.Name], c.Stream.ID) })
			out.Consumers = append(out.Consumers, one)
		}
	}
	return out, nil
}

// namesAfter returns the sorted names of the states, and those of the catalog that follow after.
func namesAfter(after string, catalog *cluster.State, states []api.ConsumerState) (names []string) {
	for i := range states {
		names = append(names, states[i].Name)
	}
	if catalog.Consumers != nil {
		for c := range catalog.Consumers.All {
			if c.Name > after {
				names = append(names, c.Name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// ofFirst returns how many of the sorted states belong to the first consumer.
func ofFirst(states []api.ConsumerState) int {
	if n := slices.IndexFunc(states, func(c api.ConsumerState) bool { return c.Name != states[0].Name }); n >= 0 {
		return n
	}
	return len(states)
}

// unanswered lists silent partitions by stream.
func unanswered(silent []api.SilentPartition, sees func(*cluster.Stream) bool) (out []*adminv1.UnansweredPartitions) {
	of := make(map[uint64]*adminv1.UnansweredPartitions)
	for _, p := range silent {
		if !sees(p.Stream) {
			continue
		}
		one := of[p.Stream.ID]
		if one == nil {
			one = &adminv1.UnansweredPartitions{Stream: p.Stream.Name}
			of[p.Stream.ID], out = one, append(out, one)
		}
		one.Partitions = append(one.Partitions, p.Partition)
	}
	slices.SortFunc(out, func(a, b *adminv1.UnansweredPartitions) int { return cmp.Compare(a.Stream, b.Stream) })
	return out
}

// GetConsumer implements adminv1.ConsumerServiceServer.
func (s *Server) GetConsumer(ctx context.Context, r *adminv1.GetConsumerRequest) (*adminv1.GetConsumerResponse, error) {
	_, n, err := s.find(ctx, r.Consumer, r.Stream, toLook)
	if err != nil {
		return nil, err
	}
	if st := s.node.State().Stream(r.Stream); st != nil {
		for _, one := range n.each() {
			if !one.in(st).empty() {
				n = one
			}
		}
	}
	return &adminv1.GetConsumerResponse{Consumer: n.describe(true)}, nil
}
