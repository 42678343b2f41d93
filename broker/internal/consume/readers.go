package consume

import (
	"context"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/broker/admin"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// Reader is a member of a Kafka group. Only the coordinator knows it, and tells the nodes that describe consumers.
type Reader struct {
	Consumer string
	Name     string
	Streams  map[string][]int32 // by the names of those that it subscribes to: the partitions that it has
}

// addReaders adds readers to the members of their consumers.
func addReaders(states []admin.ConsumerState, readers []Reader) {
	of := make(map[string][]Reader)
	for _, r := range readers {
		of[r.Consumer] = append(of[r.Consumer], r)
	}
	for i := range states {
		s := &states[i]
		for _, r := range of[s.Name] {
			if partitions, reads := r.Streams[s.Stream.Name]; reads && s.Config.Kind == wire.KindPositions {
				s.Members, s.Readers = append(slices.DeleteFunc(s.Members, func(m string) bool { return m == aloneMember }), r.Name), true
				if s.Owner == "" && slices.Contains(partitions, int32(s.Partition)) {
					s.Owner = r.Name
				}
			}
		}
	}
}

// refuseReaders returns an error if a change concerns a consumer with readers. They keep their positions in memory, so their next commit would undo it.
func (cs *Consumers) refuseReaders(ctx context.Context, c *admin.ConsumerChange) error {
	if c.Reject != nil || !cs.Catalog.State().Uses(cluster.FormatCommits) {
		return nil
	}
	found, _ := cs.describe(ctx, consumersRequest{Name: c.Name, Routine: true})
	if !slices.ContainsFunc(found, func(s admin.ConsumerState) bool { return s.Readers && slices.Contains(c.Streams, s.Stream.ID) }) {
		return nil
	}
	return &wire.Error{Code: wire.CodeConsumerExists, Message: fmt.Sprintf(
		"Kafka clients are members of the group %s, and their next commit would undo the change: stop them first", c.Name)}
}
