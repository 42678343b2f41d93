package grpcbalance

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/balancer/base"
	"google.golang.org/grpc/metadata"

	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

func init() { balancer.Register(balancers{}) }

// topology is a snapshot of where the partitions are. Only its cache of subjects changes after it is built.
type topology struct {
	cluster string          // its id
	nodes   map[string]bool // by address: whether the node takes new calls; one that is stopping does not
	streams map[uint64]*stream

	bySubject sync.Map     // a cache, by subject: the *stream that captures it, or nil
	subjects  atomic.Int64 // number of entries in bySubject
}

// maxCachedSubjects is about how many subjects the cache holds before it is cleared.
const maxCachedSubjects = 10_000

// streamOf returns the stream that captures a subject, or nil.
func (t *topology) streamOf(subject string) *stream {
	if known, ok := t.bySubject.Load(subject); ok {
		return known.(*stream)
	}
	var found *stream
	captures := func(filter string) bool { return wire.Covers(filter, subject) }
	for _, st := range t.streams {
		if len(st.partitions) > 0 && slices.ContainsFunc(st.subjects, captures) {
			found = st
			break
		}
	}
	if t.subjects.Add(1) > maxCachedSubjects {
		t.bySubject.Clear()
		t.subjects.Store(0)
	}
	t.bySubject.Store(subject, found)
	return found
}

type topologyKey struct{}

type stream struct {
	name       string
	subjects   []string
	partitions []partition
}

type partition struct {
	leader   string   // empty: none is known
	epoch    uint64   // the highest leader epoch that any node has reported
	replicas []string // the nodes that have a replica
}

// add merges the report of the node at address into the topology.
func (t *topology) add(address string, report *logv1.WatchNodeResponse) {
	t.nodes[address] = !report.Draining
	for _, place := range report.Streams {
		st := t.streams[place.Id]
		if st == nil {
			st = &stream{name: place.Name, subjects: place.Subjects}
			t.streams[place.Id] = st
		}
		for uint32(len(st.partitions)) < min(place.Partitions, wire.MaxPartitions) {
			st.partitions = append(st.partitions, partition{})
		}
		for _, r := range place.Replicas {
			if int64(r.Partition) >= int64(len(st.partitions)) {
				continue
			}
			p := &st.partitions[r.Partition]
			p.replicas = append(p.replicas, address)
			if r.Epoch > p.epoch { // only a leader reports an epoch, and a deposed one reports an older one
				p.leader = address
				p.epoch = r.Epoch
			}
		}
	}
}

// leader returns the leader of the partition that stores a record.
func (t *topology) leader(a *callTarget) string {
	st := t.streamOf(a.subject)
	if st == nil {
		return ""
	}
	return st.partitions[wire.PartitionOf(a.subject, a.key, uint32(len(st.partitions)))].leader
}

// followers returns the nodes that have replicas of what a call reads, and do not lead them.
func (t *topology) followers(a *callTarget) map[string]bool {
	out := make(map[string]bool)
	add := func(p *partition) {
		for _, address := range p.replicas {
			if address != p.leader {
				out[address] = true
			}
		}
	}
	for _, st := range t.streams {
		if a.stream != "" {
			if st.name == a.stream && int64(a.partition) < int64(len(st.partitions)) {
				add(&st.partitions[a.partition])
			}
			continue
		}
		for _, filter := range st.subjects {
			if a.subject == "" || wire.Overlap(filter, a.subject) {
				for i := range st.partitions {
					add(&st.partitions[i])
				}
				break
			}
		}
	}
	return out
}

// balancers makes balancers that connect to all nodes.
type balancers struct{}

func (balancers) Name() string { return Scheme }

// Build implements balancer.Builder.
func (balancers) Build(cc balancer.ClientConn, o balancer.BuildOptions) balancer.Balancer {
	b := new(balancing)
	b.Balancer = base.NewBalancerBuilder(Scheme, b, base.Config{}).Build(cc, o)
	return b
}

// balancing is gRPC's base balancer with pickers that know the topology. gRPC calls its methods one after the other.
type balancing struct {
	balancer.Balancer
	topology *topology
	rotation atomic.Uint64
}

// UpdateClientConnState implements balancer.Balancer.
func (b *balancing) UpdateClientConnState(s balancer.ClientConnState) error {
	if t, ok := s.ResolverState.Attributes.Value(topologyKey{}).(*topology); ok {
		b.topology = t
	}
	return b.Balancer.UpdateClientConnState(s)
}

// Build implements base.PickerBuilder.
func (b *balancing) Build(info base.PickerBuildInfo) balancer.Picker {
	if len(info.ReadySCs) == 0 {
		return base.NewErrPicker(balancer.ErrNoSubConnAvailable)
	}
	p := &picker{rotation: &b.rotation, topology: b.topology, conns: make(map[string]balancer.SubConn)}
	if p.topology == nil { // the application has chosen this balancer, but another resolver
		p.topology = new(topology)
	}
	for conn, i := range info.ReadySCs {
		p.conns[i.Address.Addr] = conn
		if p.topology.nodes[i.Address.Addr] {
			p.accepting = append(p.accepting, i.Address.Addr)
		}
	}
	if len(p.accepting) == 0 {
		// Every connected node is stopping. Such a node is still better than failing the call.
		for address := range p.conns {
			p.accepting = append(p.accepting, address)
		}
	}
	return p
}

// picker chooses the node for each call.
type picker struct {
	topology  *topology
	conns     map[string]balancer.SubConn // the ready connections, by address
	accepting []string                    // the nodes that take new calls
	rotation  *atomic.Uint64
}

// Pick implements balancer.Picker.
func (p *picker) Pick(info balancer.PickInfo) (balancer.PickResult, error) {
	return balancer.PickResult{
		SubConn:  p.conns[p.choose(info.Ctx, info.FullMethodName)],
		Metadata: metadata.Pairs(logv1.ClusterHeader, p.topology.cluster),
	}, nil
}

// choose returns the address for a call: the leader to produce, a follower to consume. Otherwise, or if there is no such
// node, it uses all nodes that take calls, round-robin.
func (p *picker) choose(ctx context.Context, method string) string {
	a, hasTarget := ctx.Value(callTargetKey{}).(callTarget)
	among := p.accepting
	switch {
	case strings.Contains(method, "/Produce"):
		if hasTarget {
			if leader := p.topology.leader(&a); p.conns[leader] != nil && p.topology.nodes[leader] {
				return leader
			}
		}
	case strings.Contains(method, "/Consume"):
		followers := p.topology.followers(&a)
		var ready []string
		for _, address := range p.accepting {
			if followers[address] {
				ready = append(ready, address)
			}
		}
		if len(ready) > 0 {
			among = ready
		}
	}
	return among[p.rotation.Add(1)%uint64(len(among))]
}
