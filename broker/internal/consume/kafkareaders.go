package consume

import (
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/proto/wire"
)

// Reader is a member of a Kafka group. Only the coordinator knows it, and tells the nodes that describe consumers.
type Reader struct {
	Consumer string
	Name     string
	Streams  map[string][]int32 // by the names of those that it subscribes to: the partitions that it has
}

// addReaders adds readers to the members of their consumers.
func addReaders(states []api.ConsumerState, readers []Reader) {
	of := make(map[string][]Reader)
	for _, r := range readers {
		of[r.Consumer] = append(of[r.Consumer], r)
	}
	for i := range states {
		s := &states[i]
		for _, r := range of[s.Name] {
			if partitions, reads := r.Streams[s.Stream.Name]; reads && s.Config.Kind == wire.KindPositions {
				s.Members = append(slices.DeleteFunc(s.Members, func(m string) bool { return m == aloneMember }), r.Name)
				s.Readers = true
				if s.Owner == "" && slices.Contains(partitions, int32(s.Partition)) {
					s.Owner = r.Name
				}
			}
		}
	}
}
