package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// maxRoutes limits how many subjects the client remembers. At the limit it forgets them all, and asks for them again.
const maxRoutes = 1 << 16

// topology is what the client knows about streams, partitions and nodes. It is a cache
// and may be out of date. If the client therefore asks the wrong node, that node says so.
type topology struct {
	firstNode atomic.Uint64 // the node of the first connection

	c    *Client
	last atomic.Pointer[route] // of the last subject: most applications publish many records in a row to one subject

	mu       sync.RWMutex
	nodes    map[uint64]string // addresses
	zones    map[uint64]string // by node
	streams  map[uint64]*stream
	names    map[string]*stream
	routes   map[string]*route
	draining []*stream // deleted streams whose producers still have records
}

// route says to which stream a subject belongs.
type route struct {
	subject string
	key     []byte // the subject as bytes, which chooses the partition of a record without a key
	stream  *stream
}

// stream is what the client needs to publish to a stream and to read it.
type stream struct {
	id       uint64
	name     string
	filters  []string      // guarded by topology.mu
	namedFor []string      // filters for which a node has returned this stream; see learnNamed. Guarded by topology.mu
	deleted  atomic.Bool   // the stream was deleted, so the client must ask the cluster again
	maxAge   atomic.Int64  // of its retention, as the client has last heard it
	created  atomic.Int64  // Unix ms; it rises if a restored stream gets the same id
	drained  chan struct{} // closed when the stream was deleted and its producers have no records left

	scattered   atomic.Bool // a node has said that keys may be in any partition
	compacted   atomic.Bool
	recordLimit atomic.Uint32
	spread      atomic.Uint64 // counts messages with Spread, from a random number

	mu         sync.Mutex
	mapVersion uint64
	places     []place                     // by partition
	producers  atomic.Pointer[[]*producer] // by partition; a producer opens no session before its first record
	rotation   int                         // counts reads, so that they use the replicas in turn

	lookup chan struct{} // not nil while refreshPlaces asks the cluster; closed when the answer is there
}

// place says which nodes have a partition.
type place struct {
	leader         uint64 // node id; 0: no leader is known
	epoch          uint64 // leader epoch of that leader
	replicas       []uint64
	catalogVersion uint64 // the version of the catalog from which replicas come
}

func (t *topology) init(c *Client) {
	t.c = c
	t.nodes = make(map[uint64]string)
	t.zones = make(map[uint64]string)
	t.streams = make(map[uint64]*stream)
	t.names = make(map[string]*stream)
	t.routes = make(map[string]*route)
}

// learn stores what a node has reported.
func (t *topology) learn(top *wire.Topology) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, n := range top.Nodes {
		if n.Address != "" {
			t.nodes[n.ID] = n.Address
		}
		t.zones[n.ID] = n.Zone
	}
	for i := range top.Streams {
		info := &top.Streams[i]
		if info.Bits&wire.StreamDeleted != 0 {
			t.forgetLocked(info.ID)
			continue
		}
		st := t.streams[info.ID]
		if st == nil {
			// The name has a new ID, so the stream that the client knew by it was deleted.
			if old := t.names[info.Name]; old != nil {
				t.forgetLocked(old.id)
			}
			st = &stream{id: info.ID, name: info.Name, filters: info.Subjects, drained: make(chan struct{})}
			st.spread.Store(rand.Uint64N(wire.MaxPartitions))
			t.streams[info.ID] = st
			t.names[info.Name] = st
		}
		st.filters = withFilters(st.filters, info.Subjects)
		if info.Bits&wire.StreamScattered != 0 {
			st.scattered.Store(true)
		}
		if info.Bits&wire.StreamCompacted != 0 {
			st.compacted.Store(true)
		}
		st.recordLimit.Store(uint32(info.RecordLimit))
		st.maxAge.Store(int64(info.Retention.MaxAge))
		st.created.Store(max(st.created.Load(), int64(info.Created)))
		st.learn(t.c, info, top.MapVersion)
	}
}

// learn stores what a node with this version of the catalog has reported.
func (st *stream) learn(c *Client, info *wire.StreamInfo, catalog uint64) {
	st.mu.Lock()
	defer st.mu.Unlock()
	for i, p := range info.Partitions {
		if i == len(st.places) {
			st.places = append(st.places, place{})
		}
		at := &st.places[i]
		// Ignore a list of replicas from an older catalog: a subscription would wait at a node that has given up the
		// partition. But a recovery can set the catalog back, which shows as a newer leader that the known list lacks.
		unlistedLeader := p.Leader != 0 && p.Epoch > at.epoch && !slices.Contains(at.replicas, p.Leader)
		current := catalog >= at.catalogVersion || unlistedLeader
		if replicas := p.Replicas.IDs(); len(replicas) > 0 && current {
			at.replicas = replicas
			at.catalogVersion = catalog
		}
		// Nodes do not all know the same. A deposed leader, or a node that is behind, reports
		// an older epoch. A node that knows no leader cannot tell that there is none.
		if p.Leader != 0 && p.Epoch >= at.epoch {
			at.leader = p.Leader
			at.epoch = p.Epoch
		}
	}
	st.mapVersion = max(st.mapVersion, info.MapVersion)
	var producers []*producer
	if old := st.producers.Load(); old != nil {
		producers = *old
	}
	if len(producers) < len(st.places) || producers == nil {
		// Records that are published from now on use the new partitions. What an existing producer has stays with it,
		// because its partition may have stored some of that.
		grown := slices.Clone(producers)
		for len(grown) < len(st.places) {
			grown = append(grown, &producer{c: c, stream: st, partition: uint32(len(grown))})
		}
		st.producers.Store(&grown)
		producers = grown
	}
	// The application may now read up to these high watermarks. Fetch must then not accept a follower that ends earlier.
	for i, p := range info.Partitions {
		producers[i].raiseKnownEnd(p.HighWatermark)
	}
}

func (st *stream) placeOf(partition uint32) (mapVersion uint64, at place) {
	st.mu.Lock()
	defer st.mu.Unlock()
	if int(partition) < len(st.places) {
		at = st.places[partition]
	}
	return st.mapVersion, at
}

// setLeader notes that a node leads a partition.
func (st *stream) setLeader(partition uint32, node, epoch uint64) {
	st.mu.Lock()
	defer st.mu.Unlock()
	if int(partition) < len(st.places) && epoch >= st.places[partition].epoch {
		st.places[partition].leader = node
		st.places[partition].epoch = epoch
	}
}

// clearLeader forgets the leader of a partition if it is this node, which has said that it does not lead.
func (st *stream) clearLeader(partition uint32, node uint64) {
	st.mu.Lock()
	defer st.mu.Unlock()
	if int(partition) < len(st.places) && st.places[partition].leader == node {
		st.places[partition].leader = 0
		st.places[partition].epoch = 0
	}
}

// readOrder returns the nodes that have a replica of a partition, in the order in which
// to ask them. Followers come first, because the leader is busy with publishers. Another
// follower is the first each time. sortForReading then gives priority to zone and health.
func (st *stream) readOrder(c *Client, partition uint32) []uint64 {
	_, at := st.placeOf(partition)
	if len(at.replicas) < 2 {
		return at.replicas
	}
	st.mu.Lock()
	st.rotation++
	turn := st.rotation
	st.mu.Unlock()
	nodes := slices.DeleteFunc(slices.Clone(at.replicas), func(id uint64) bool { return id == at.leader })
	turn %= len(nodes)
	nodes = append(nodes[turn:len(nodes):len(nodes)], nodes[:turn]...)
	if at.leader != 0 {
		nodes = append(nodes, at.leader)
	}
	c.sortForReading(nodes)
	return nodes
}

func (t *topology) forget(id uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.forgetLocked(id)
}

func (t *topology) forgetLocked(id uint64) {
	st := t.streams[id]
	if st == nil {
		return
	}
	st.deleted.Store(true)
	t.draining = append(t.draining, st)
	t.c.spawn(func() { t.drain(st) }) // in a goroutine, because the caller may hold the lock of a producer
	delete(t.streams, id)
	if t.names[st.name] == st {
		delete(t.names, st.name)
	}
	for subject, r := range t.routes {
		if r.stream == st {
			delete(t.routes, subject)
		}
	}
	t.last.Store(nil)
}

// drain ends the producers of a deleted stream. It returns when they have no records left.
func (t *topology) drain(st *stream) {
	producers := *st.producers.Load()
	waits := make([]<-chan struct{}, len(producers))
	for i, p := range producers {
		waits[i] = p.retire()
	}
	for _, left := range waits {
		select {
		case <-left:
		case <-t.c.ctx.Done():
			return
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.draining = slices.DeleteFunc(t.draining, func(other *stream) bool { return other == st })
	close(st.drained)
}

// drainingLocked returns a deleted stream that captured the subject
// and whose producers still have records. These records must go first.
func (t *topology) drainingLocked(subject string) *stream {
	for _, st := range t.draining {
		if st.capturesLocked(subject) {
			return st
		}
	}
	return nil
}

// captures reports whether a stream captures a subject, as far as the client knows.
func (t *topology) captures(st *stream, subject string) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return st.capturesLocked(subject)
}

// capturesLocked reports whether one of the stream's filters matches the subject. The caller holds topology.mu.
func (st *stream) capturesLocked(subject string) bool {
	return slices.ContainsFunc(st.filters, func(f string) bool { return wire.Match(f, subject) })
}

// capturing returns the stream that captures a subject, or nil if the client knows none.
func (t *topology) capturing(subject string) *stream {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.capturingLocked(subject)
}

func (t *topology) capturingLocked(subject string) *stream {
	for _, st := range t.streams {
		if st.capturesLocked(subject) {
			return st
		}
	}
	return nil
}

// cached returns the route of a subject without asking the cluster, or nil. If a deleted stream
// still has records of the subject, there is no route yet, and cached returns that stream.
func (t *topology) cached(subject string) (r *route, leaving *stream) {
	if r := t.last.Load(); r != nil && r.subject == subject && !r.stream.deleted.Load() {
		return r, nil
	}
	t.mu.RLock()
	r = t.routes[subject]
	t.mu.RUnlock()
	if r != nil {
		t.last.Store(r)
		return r, nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if st := t.capturingLocked(subject); st != nil {
		r = t.addLocked(subject, st)
	}
	return r, t.drainingLocked(subject)
}

// add creates the route from a subject to a stream. It returns nil if the
// stream was deleted, or if a deleted stream still has records of the subject.
func (t *topology) add(subject string, stream uint64) *route {
	t.mu.Lock()
	defer t.mu.Unlock()
	if st := t.streams[stream]; st != nil { // forgetLocked removes the routes of a stream, so none may be added after that
		return t.addLocked(subject, st)
	}
	return nil
}

func (t *topology) addLocked(subject string, st *stream) *route {
	if t.drainingLocked(subject) != nil {
		return nil
	}
	if len(t.routes) >= maxRoutes {
		clear(t.routes)
	}
	r := &route{subject: subject, key: []byte(subject), stream: st}
	t.routes[subject] = r
	t.last.Store(r)
	return r
}

func (t *topology) byID(id uint64) *stream {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.streams[id]
}

func (t *topology) byName(name string) *stream {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.names[name]
}

func (t *topology) address(node uint64) string {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.nodes[node]
}

// hasAlternative reports whether the client can use another node if one is silent. Until the cluster has named its
// nodes, each address given to Connect counts as one.
func (t *topology) hasAlternative() bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return cmp.Or(len(t.nodes), len(t.c.addresses)) > 1
}

// hasSeveralNodes reports whether the cluster has more than one node.
func (t *topology) hasSeveralNodes() bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return len(t.nodes) > 1
}

// addresses returns the addresses of all nodes.
func (t *topology) addresses() map[uint64]string {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return maps.Clone(t.nodes)
}

// nodeAt returns the node that advertises an address. It returns 0 if none does, or if several share the address.
func (t *topology) nodeAt(address string) (node uint64, shared bool) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for id, a := range t.nodes {
		if a != address {
			continue
		}
		if node != 0 {
			return 0, true
		}
		node = id
	}
	return node, false
}

// metadata asks the cluster and stores the answer in the topology. It returns the answer of a node that is cut off only
// if no other node has a better one.
func (c *Client) metadata(ctx context.Context, m wire.Metadata) (*wire.Topology, error) {
	var tried []uint64
	for {
		frames, cn, err := c.requestAt(ctx, repeatable, m.AppendTo)
		if err != nil {
			return nil, err
		}
		top, err := c.learn(frames)
		c.topology.learnNamed(m, top)
		if err != nil || !outOfDate(top) {
			return top, err
		}
		if slices.Contains(tried, cn.welcome.Node) || !c.leave(ctx, cn, tried...) {
			return top, nil
		}
		tried = append(tried, cn.welcome.Node)
	}
}

// learn decodes and merges the TOPOLOGY frames of one answer, and stores the result in the topology.
func (c *Client) learn(frames []wire.Frame) (*wire.Topology, error) {
	if err := expect(frames, wire.OpTopology); err != nil {
		return nil, err
	}
	var all wire.Topology
	for _, f := range frames {
		t := wire.Topology{Version: f.Version}
		if err := t.Decode(f.Body); err != nil {
			return nil, publicError(err)
		}
		all.Version = t.Version
		all.MapVersion = t.MapVersion
		all.Nodes = append(all.Nodes, t.Nodes...)
		all.Streams = append(all.Streams, t.Streams...)
	}
	c.topology.learn(&all)
	return &all, nil
}

// route returns the route of a subject. If the subject is new, it asks the cluster.
func (c *Client) route(ctx context.Context, subject string) (*route, error) {
	for {
		r, leaving := c.topology.cached(subject)
		if r != nil {
			return r, nil
		}
		if err := wire.ValidSubject(subject); err != nil {
			return nil, publicError(err)
		}
		if leaving != nil {
			select {
			case <-leaving.drained:
				continue
			case <-ctx.Done():
				return nil, context.Cause(ctx)
			case <-c.ctx.Done():
				return nil, ErrClosed
			}
		}
		st, err := c.askStreamOf(ctx, subject, true)
		if err != nil {
			return nil, err
		}
		if r := c.topology.add(subject, st.id); r != nil {
			return r, nil
		}
	}
}

// askStreamOf asks the cluster which stream captures a subject. If
// there is none and create is true, a node in dev mode creates one.
func (c *Client) askStreamOf(ctx context.Context, subject string, create bool) (*stream, error) {
	top, err := c.metadata(ctx, wire.Metadata{Select: wire.SelectSubject, Name: subject, Create: create})
	if err != nil {
		return nil, err
	}
	for i := range top.Streams {
		if st := c.topology.byID(top.Streams[i].ID); st != nil {
			return st, nil
		}
	}
	return nil, &Error{
		Code:    wire.CodeUnknownStream,
		Subject: subject,
		Message: fmt.Sprintf("no stream captures subject %q; create one with CreateStream", subject),
	}
}

// streamByName finds a stream by its name.
func (c *Client) streamByName(ctx context.Context, name string) (*stream, error) {
	if st := c.topology.byName(name); st != nil {
		return st, nil
	}
	if _, err := c.Stream(ctx, name); err != nil {
		return nil, err
	}
	if st := c.topology.byName(name); st != nil {
		return st, nil
	}
	return nil, unknownStream("stream %s is deleted", name)
}

// streamName returns the name of a stream from which records came.
func (c *Client) streamName(ctx context.Context, id uint64) (name string, ok bool) {
	st := c.topology.byID(id)
	if st == nil {
		if _, err := c.metadata(ctx, wire.Metadata{Select: wire.SelectAll}); err == nil {
			st = c.topology.byID(id)
		}
	}
	if st == nil {
		return "#" + strconv.FormatUint(id, 10), false // the stream was deleted meanwhile
	}
	return st.name, true
}

// leader returns the connection to the node that leads a partition.
// hint is the address that a node has named for the leader, or empty.
func (c *Client) leader(ctx context.Context, st *stream, partition uint32, hint string) (*conn, error) {
	if _, shared := c.topology.nodeAt(hint); shared { // the hint does not say which node leads
		c.refreshPlaces(st, partition)
	} else if hint != "" {
		return c.connWithTimeout(ctx, hint)
	}
	at := c.currentPlace(st, partition)
	if cn := c.connected(at.leader); cn != nil {
		return cn, nil
	}
	cn, err := c.main(ctx)
	if err != nil || at.leader == 0 || at.leader == cn.welcome.Node {
		return cn, err // if this node does not lead the partition, it names the leader
	}
	return c.connToNode(ctx, at.leader)
}

// quickHints is how many attempts in a row may follow a node's hint without a wait.
const quickHints = 3

// prepareAttempt comes before each attempt to open a session with the leader of a partition. It waits for delay or the
// backoff, and asks where the partition is if that is in doubt. It fails only if the client is closed.
func (c *Client) prepareAttempt(st *stream, partition uint32, attempt int, hint string, delay time.Duration) error {
	_, at := st.placeOf(partition)
	replicated := len(at.replicas) > 1
	followsHint := hint != "" && attempt <= quickHints
	backsOff := attempt > 0 && !followsHint
	if delay > 0 || backsOff {
		rounds := max(attempt-1, 0)
		if replicated {
			rounds /= 4 // an election takes less than a second, so the wait must be short
		}
		if err := c.sleep(c.ctx, rounds, delay); err != nil {
			return err
		}
	}
	leaderUnknown := replicated && at.leader == 0
	inDoubt := attempt > 0 || leaderUnknown
	if hint == "" && inDoubt {
		c.refreshPlaces(st, partition)
	}
	return nil
}

// refreshPlaces asks where the partitions of a stream are now. Each time it begins with another replica of this
// partition, because a node that is partitioned from the others does not learn of a new leader. Callers that ask at the
// same time share the answer.
func (c *Client) refreshPlaces(st *stream, partition uint32) {
	st.mu.Lock()
	if asking := st.lookup; asking != nil {
		st.mu.Unlock()
		<-asking // the request has a timeout
		return
	}
	asking := make(chan struct{})
	st.lookup = asking
	st.mu.Unlock()
	defer func() {
		st.mu.Lock()
		st.lookup = nil
		st.mu.Unlock()
		close(asking)
	}()
	ctx, cancel := context.WithTimeout(c.ctx, c.cfg.dialTimeout)
	defer cancel()
	m := wire.Metadata{Select: wire.SelectStream, Name: st.name}
	err := errNoReplica
	for _, node := range slices.DeleteFunc(slices.Clone(st.readOrder(c, partition)), c.hangs) {
		var top *wire.Topology
		top, err = c.metadataOf(ctx, node, m)
		current := err == nil && !outOfDate(top)
		if current || errors.Is(err, ErrUnknownStream) {
			break
		}
	}
	// No replica has answered, so ask the main connection.
	if err != nil && !errors.Is(err, ErrUnknownStream) {
		_, err = c.metadata(ctx, m)
	}
	if errors.Is(err, ErrUnknownStream) {
		c.topology.forget(st.id)
	}
}

var errNoReplica = fmt.Errorf("%w: no node is known to have the partition", ErrDisconnected)

// metadataOf asks one node and stores the answer in the topology.
func (c *Client) metadataOf(ctx context.Context, node uint64, m wire.Metadata) (*wire.Topology, error) {
	cn, err := c.connToNode(ctx, node)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, nodeTimeout,
		fmt.Errorf("%w: node %d: %w", ErrDisconnected, node, errSilent))
	defer cancel()
	frames, err := cn.call(ctx, m.AppendTo)
	if err != nil {
		return nil, err
	}
	return c.learn(frames)
}
