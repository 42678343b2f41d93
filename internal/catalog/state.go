package catalog

import (
	"cmp"
	"maps"
	"slices"

	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/internal/catalog/filterindex"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// State is the whole catalog. A published State never changes.
type State struct {
	Format int `json:"format"`
	// Index is that of the last command that changed the state; 0 if an older version applied it.
	Index        storage.Index      `json:"index,omitempty"`
	MapVersion   uint64             `json:"map_version"` // counts changes of streams
	NextStream   uint64             `json:"next_stream"`
	NextGroup    uint64             `json:"next_group"`
	NextProducer uint64             `json:"next_producer"`
	Streams      map[uint64]*Stream `json:"streams"`             // by id, including deleted ones
	Purged       map[uint64]*Stream `json:"purged,omitempty"`    // by id, while some nodes still have their data
	Requests     []*request         `json:"requests,omitempty"`  // the remembered requests, oldest first
	Nodes        map[uint64]*Node   `json:"nodes,omitempty"`     // by id; empty until the first node has announced itself
	Access       *Access            `json:"access,omitempty"`    // nil: nobody has changed it, see CurrentAccess
	LastNode     uint64             `json:"last_node,omitempty"` // the highest id of a node so far; ids are never used again
	Rebalance    bool               `json:"rebalance,omitempty"` // replicas and leaders are being spread evenly

	// LeastIncarnation is the lowest incarnation that a new data directory gets; 0 until the first recovery (Recover).
	LeastIncarnation uint64 `json:"least_incarnation,omitempty"`

	Autopilot *Autopilot `json:"autopilot,omitempty"` // nil: nobody has changed it, see CurrentAutopilot

	// KafkaGroups has what the coordinator knows of Kafka's consumer groups, by name. The catalog does not read it.
	KafkaGroups map[string][]byte `json:"kafka_groups,omitempty"`

	// EarlierFormat is the highest format below FloorFormat that a command has had. Nodes of 0.3.0 take it for the
	// newest feature in use, and skip the work for newer features. So BeginFloor raises it to FloorFormat-1.
	EarlierFormat int `json:"earlier_format,omitempty"`

	// Consumers defines the consumer groups and queues. It is never nil for readers (forReaders).
	Consumers *definitions.Table `json:"consumers,omitempty"`

	Mirrors map[string]MirrorReport `json:"mirrors,omitempty"` // by the name of the stream

	byName map[string]*Stream  // streams that are not deleted
	living []*Stream           // the same streams, sorted by name
	loads  map[uint64]nodeLoad // what each node shall hold of Streams

	bySubject  filterindex.Index         // the names of byName, by Stream.AllSubjects
	partitions [wire.MaxReplicas + 1]int // see PartitionsByReplicas

	maxFormat int // CatalogConfig.MaxFormat of this node; it must not affect the result of a command
}

func newState() *State {
	return &State{
		Format:       formatNodes,
		NextStream:   1,
		NextGroup:    CatalogGroup + 1,
		NextProducer: 1,
		Streams:      map[uint64]*Stream{},
		byName:       map[string]*Stream{},
		loads:        map[uint64]nodeLoad{},
	}
}

// Stream returns the stream with that name that is not deleted, or nil.
func (s *State) Stream(name string) *Stream { return s.byName[name] }

// StreamOf returns the stream that captures subject and is not deleted, or nil. There is at most one.
func (s *State) StreamOf(subject string) *Stream {
	for _, st := range s.living {
		if st.Captures(subject) {
			return st
		}
	}
	return nil
}

// Living returns the streams that are not deleted, sorted by name. The caller must not change the slice.
func (s *State) Living() []*Stream { return s.living }

// Reached returns the streams of Living in which one of the filters can match a record. It does not visit the others.
func (s *State) Reached(filters []string) (streams []*Stream) {
	for _, name := range s.bySubject.Overlapping(filters) {
		streams = append(streams, s.byName[name])
	}
	return streams
}

// PartitionsByReplicas returns how many partitions the streams of Living have, by their replication factor.
func (s *State) PartitionsByReplicas() [wire.MaxReplicas + 1]int { return s.partitions }

// ChangedStreams returns the streams of Living that are new or have changed since an earlier state.
func (s *State) ChangedStreams(earlier *State) (changed []*Stream) {
	if s.MapVersion == earlier.MapVersion {
		return nil
	}
	// Most changes concern one stream, so the equal ends of the lists are nearly all of them.
	now := s.living
	before := earlier.living
	for len(now) > 0 && len(before) > 0 && now[0] == before[0] {
		now = now[1:]
		before = before[1:]
	}
	for len(now) > 0 && len(before) > 0 && now[len(now)-1] == before[len(before)-1] {
		now = now[:len(now)-1]
		before = before[:len(before)-1]
	}
	for _, st := range now {
		if earlier.byName[st.Name] != st {
			changed = append(changed, st)
		}
	}
	return changed
}

// index rebuilds the fields that are derived from others.
func (s *State) index() {
	s.byName = make(map[string]*Stream, len(s.Streams))
	s.loads = make(map[uint64]nodeLoad)
	s.bySubject = filterindex.Index{}
	clear(s.partitions[:])
	for _, st := range s.Streams {
		st.fillServers()
		addStream(s.loads, st, 1)
		if st.Deleted == 0 {
			s.byName[st.Name] = st
			s.bySubject = s.bySubject.Replace(st.Name, nil, st.AllSubjects())
			s.countPartitions(st, 1)
		}
	}
	for id := range s.Nodes { // an old snapshot lacks LastNode
		s.LastNode = max(s.LastNode, id)
	}
	s.living = slices.SortedFunc(maps.Values(s.byName), func(a, b *Stream) int { return cmp.Compare(a.Name, b.Name) })
}

// setLiving makes st the living stream called name, in a state that is not published and has its own byName. A nil st
// removes that stream.
func (s *State) setLiving(name string, st *Stream) {
	var before, after []string
	if old := s.byName[name]; old != nil {
		before = old.AllSubjects()
		s.countPartitions(old, -1)
	}
	if st == nil {
		delete(s.byName, name)
	} else {
		s.byName[name] = st
		after = st.AllSubjects()
		s.countPartitions(st, 1)
	}
	s.living = s.replaceLiving(name, st)
	s.bySubject = s.bySubject.Replace(name, before, after)
}

func (s *State) countPartitions(st *Stream, sign int) {
	s.partitions[min(st.Replicas, wire.MaxReplicas)] += sign * len(st.Partitions)
}

// replaceLiving returns a copy of living with st in place of the stream called name. A nil st removes that stream.
func (s *State) replaceLiving(name string, st *Stream) []*Stream {
	at, found := slices.BinarySearchFunc(s.living, name, func(st *Stream, name string) int {
		return cmp.Compare(st.Name, name)
	})
	end := at
	if found {
		end++
	}
	if st == nil {
		return slices.Concat(s.living[:at], s.living[end:])
	}
	return slices.Concat(s.living[:at], []*Stream{st}, s.living[end:])
}

// DeletedStreams returns the deleted streams with that name, newest first.
func (s *State) DeletedStreams(name string) (found []*Stream) {
	for _, st := range s.Streams {
		if st.Deleted != 0 && st.Name == name {
			found = append(found, st)
		}
	}
	slices.SortFunc(found, func(a, b *Stream) int { return cmp.Compare(b.ID, a.ID) })
	return found
}

// with returns a copy of the state in which gone is removed and the streams of put are added or replaced. The copy has
// the next map version.
func (s *State) with(gone *Stream, put ...*Stream) *State {
	next := *s
	next.MapVersion++
	next.Streams = maps.Clone(s.Streams)
	next.byName = maps.Clone(s.byName)
	next.loads = maps.Clone(s.loads)
	for _, st := range put {
		if old := s.Streams[st.ID]; old != nil {
			addStream(next.loads, old, -1)
		}
		addStream(next.loads, st, 1)
		next.Streams[st.ID] = st
		if st.Deleted == 0 {
			next.setLiving(st.Name, st)
		} else if cur := next.byName[st.Name]; cur != nil && cur.ID == st.ID {
			next.setLiving(st.Name, nil)
		}
	}
	if gone != nil {
		addStream(next.loads, s.Streams[gone.ID], -1)
		delete(next.Streams, gone.ID)
		if cur := next.byName[gone.Name]; cur != nil && cur.ID == gone.ID {
			next.setLiving(gone.Name, nil)
		}
	}
	return &next
}

// PartitionOf returns the stream of a Raft group, and the number of the partition. The stream is nil if it was purged.
func (s *State) PartitionOf(group uint64) (st *Stream, number int) {
	st, _ = s.partition(group)
	if st == nil {
		return nil, 0
	}
	return st, slices.IndexFunc(st.Partitions, func(p Partition) bool { return p.Group == group })
}
