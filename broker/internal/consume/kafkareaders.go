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
	Streams  map[string][]int32 // its assigned partitions, by the name of each stream that it subscribes to
}

// addReaders lists each reader as a member in the states of its group, and as the owner of its assigned partitions.
func addReaders(states []api.ConsumerState, readers []Reader) {
	byConsumer := make(map[string][]Reader)
	for _, r := range readers {
		byConsumer[r.Consumer] = append(byConsumer[r.Consumer], r)
	}
	for i := range states {
		s := &states[i]
		for _, r := range byConsumer[s.Name] {
			partitions, subscribes := r.Streams[s.Stream.Name]
			if subscribes && s.Config.Kind == wire.KindPositions {
				s.Members = slices.DeleteFunc(s.Members, func(m string) bool { return m == standaloneMember })
				s.Members = append(s.Members, r.Name)
				s.Readers = true
				if s.Owner == "" && slices.Contains(partitions, int32(s.Partition)) {
					s.Owner = r.Name
				}
			}
		}
	}
}
