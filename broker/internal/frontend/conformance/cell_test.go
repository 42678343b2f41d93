//go:build sim || faults

package conformance_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// The stream of a cell has three records: first, target and last. Only the target has a key, and a subject that cells deny or erase.
const (
	first, target, last = "the first", Secret + " in the target", "the last"

	key          = Secret + " in the key" // it belongs to the first of three partitions
	targetOffset = 1
	durableName  = "billing"
)

// cell is one way through one door, in one behaviour. It has a stream and a user of its own. The cells of a behaviour run side by side.
type cell struct {
	t    *testing.T
	ctx  context.Context
	site *site
	op   operation
	door door
	way  int
	// together returns when all cells of the behaviour have called it, and one has then called fault.
	together func(fault func())

	name    string // of the stream and of the user
	subject string // of the target
	spec    catalog.StreamSpec
	records []client.Message // with which the stream begins
	rules   []auth.Rule      // of the user
	record  client.Message   // that the user stores
	wanted  string           // the filter with which the user reads; empty: all of the stream
	theirs  string           // settings of a consumer of the administrator, whose name the user gives; empty: the user's consumer is new

	partition uint32 // from which the user gets a record
	offset    uint64 // of that record

	stream  *catalog.Stream
	end     uint64 // offset after the last record
	user    *user
	admin   *rpc
	use     func(*cell) ([]string, error)
	revoked *atomic.Bool // whether the credential is revoked, so that a closed connection is no election; may be nil
	repeats int          // how often do has repeated the operation
}

// plan gives the cell a stream and a user with which its operation succeeds. A behaviour may change them before it calls build.
func (c *cell) plan() {
	c.name, c.offset = c.site.newName("s"), targetOffset
	c.spec, c.subject = catalog.StreamSpec{Name: c.name, Restoring: c.op == restore}, c.name+".target"
	c.records = []client.Message{{Subject: c.name + ".first", Value: []byte(first)}, {Subject: c.subject, Key: []byte(key), Value: []byte(target)},
		{Subject: c.name + ".last", Value: []byte(last)}}
	c.record = client.Message{Subject: c.subject, Key: []byte(key), Value: []byte(Secret + " is new")}
	c.rules = c.allow(auth.Rights, c.name, c.filter(), c.other(), c.other()+".>")
	if c.op == put || c.op == newest {
		c.planStore()
	}
}

// planStore makes the stream a key-value store.
func (c *cell) planStore() {
	c.spec.KeepLatest, c.subject, c.records[targetOffset].Subject, c.record.Subject = 1, c.name, c.name, c.name
}

func (c *cell) allow(rights []auth.Right, subjects ...string) (rules []auth.Rule) {
	for _, s := range subjects {
		rules = append(rules, auth.Rule{Effect: auth.Allow, Who: c.name, Rights: rights, Subject: s})
	}
	return rules
}

func (c *cell) filter() string   { return cmp.Or(c.wanted, c.name+".>") }
func (c *cell) other() string    { return c.name + "-other" }
func (c *cell) consumer() string { return c.name + "." + durableName }

func (c *cell) hasConsumer() bool {
	return c.op == seekConsumer || c.op == removeConsumer || c.theirs != ""
}

// joins returns the name of the consumer with which the user reads.
func (c *cell) joins() string {
	switch {
	case c.theirs == "":
		return c.site.newName("c")
	case c.door.describe().name == "NATS":
		return durableName
	}
	return c.consumer()
}

// build makes what plan has described, and connects the user.
func (c *cell) build() {
	c.buildStream()
	at := c.leader()
	if c.door != framesDoor { // the others pass requests on
		at = c.follower()
	}
	c.connect(at)
}

func (c *cell) buildStream() {
	t, s := c.t, c.site
	if s.ca != nil {
		var ids []uint64
		for _, r := range AddRules(t, s.nodes[0], c.rules...) {
			ids = append(ids, r.ID)
		}
		t.Cleanup(func() { _, _ = s.nodes[0].Catalog.RemoveRules(context.Background(), ids) }) // their number has a limit
	}
	c.stream = CreateOn(t, s.nodes[0], c.spec)
	t.Cleanup(func() { // later cells have less to wait for
		for _, st := range []*catalog.Stream{c.stream, s.nodes[0].Catalog.State().Stream(c.other())} {
			if st != nil {
				// This fails if the cell has purged the stream, or has cut a node off.
				_, _ = s.nodes[0].Catalog.PurgeStream(context.Background(), st.ID, catalog.WithForce())
			}
		}
	})
	s.confirm(t)
	admin := &user{t: t, node: c.leader(), certs: s.admin}
	c.admin = dialGRPC(admin)
	writer := dialNative(admin)
	for _, m := range c.records { // one after the other, so that each has a checksum of its own
		if c.spec.Restoring {
			c.must(c.persist(func(c *cell) ([]string, error) { return nil, c.admin.restore(c, c.end, m) }))
		} else {
			c.must(failure(writer.Publish(c.ctx, m)))
		}
		c.end++
	}
	if c.hasConsumer() {
		c.must(c.persist(func(c *cell) ([]string, error) {
			if c.door == kafkaDoor && c.theirs == "" { // its clients cannot change a queue
				return nil, dialKafka(admin).commit(c, c.consumer(), outsider, 0)
			}
			return nil, dialNATS(admin).durableWith(c, durableName, cmp.Or(c.theirs, c.filtered()))
		}))
		s.confirm(t)
	}
	for _, n := range s.nodes {
		p := ReplicaOn(t, n, c.stream)
		Eventually(t, "the replica has all records", func() bool { return uint64(p.Raft.HighWatermark()) == c.end })
	}
}

func (c *cell) connect(at *node.Node) {
	c.user = &user{t: c.t, node: at, pinned: c.site.cables != nil}
	if c.site.ca != nil {
		c.user.certs = c.site.ca.Issue(c.t.TempDir(), creds.Holder{Role: creds.Client, Name: c.name})
	}
	c.use = c.door.connect(c.user, c.way)
}

// second returns a copy of the cell with another connection of the user.
func (c *cell) second() *cell {
	other := *c
	other.user = new(*c.user)
	other.use = c.door.connect(other.user, c.way)
	return &other
}

// asAdmin returns a Go client of the administrator.
func (c *cell) asAdmin() *native {
	return dialNative(&user{t: c.t, node: c.user.node, certs: c.site.admin})
}

// publishLast ends a stream that was built without its last record.
func (c *cell) publishLast() {
	c.must(failure(c.asAdmin().Publish(c.ctx, client.Message{Subject: c.name + ".last", Value: []byte(last)})))
	c.end++
}

func (c *cell) leader() *node.Node { return LeaderOf(c.t, c.site.nodes, c.stream) }

// follower returns a node that does not lead the stream, if there is one.
func (c *cell) follower() *node.Node {
	return c.site.nodes[(slices.Index(c.site.nodes, c.leader())+1)%len(c.site.nodes)]
}

// do does the operation as the user. A user who reaches only one node gets the first answer.
func (c *cell) do() ([]string, error) {
	if c.user.pinned {
		return c.use(c)
	}
	term, again := c.term(), false
	got, err := c.persist(func(c *cell) ([]string, error) {
		if again {
			c.repeats++
			if c.door == framesDoor {
				c.user.node = c.leader()
			}
			c.use = c.door.connect(c.user, c.way) // the old connection may be closed, or get late answers
		}
		again = true
		got, err := c.use(c)
		if c.door == natsDoor && goodElsewhere(err) {
			err = fmt.Errorf("another replica takes over (%s)", idOf(wire.CodeNotLeader))
		}
		return got, err
	})
	if c.op == consume && c.term() != term { // a new leader delivers unfinished records again
		got = firstTimes(got)
	}
	return got, err
}

// term returns the highest term that a replica of the stream knows.
func (c *cell) term() (highest storage.Term) {
	for _, n := range c.site.nodes {
		if p := n.Replicas.Partitions.Group(c.stream.Partitions[0].Group); p != nil {
			highest = max(highest, p.Raft.Group().Term())
		}
	}
	return highest
}

// firstTimes returns the values without their repetitions.
func firstTimes(values []string) (once []string) {
	for _, v := range values {
		if !slices.Contains(once, v) {
			once = append(once, v)
		}
	}
	return once
}

// persist repeats a request until it meets no election. On a busy machine, the nodes may hold one at any time.
func (c *cell) persist(request func(*cell) ([]string, error)) ([]string, error) {
	for {
		got, err := request(c)
		if !inElection(withGRPCID(err)) || c.ctx.Err() != nil || c.revoked != nil && c.revoked.Load() {
			return got, err
		}
		<-time.After(20 * time.Millisecond)
	}
}

// inElection reports whether an error says that a leader is missing or has changed. A node without a leader closes its NATS connections.
func inElection(err error) bool {
	if err == nil || saysFull(err) {
		return false
	}
	return is(err, wire.CodeNotLeader) || is(err, wire.CodeUnknownOutcome) || errors.Is(err, io.EOF) ||
		strings.Contains(err.Error(), "partitions that do not answer")
}

func (c *cell) must(_ []string, err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// state returns everything that an operation can change, as the administrator sees it.
func (c *cell) state() string {
	cat := c.site.nodes[0].Catalog
	Eventually(c.t, "the node knows the catalog", func() bool { return cat.Confirm(c.ctx) == nil })
	st := cat.State().Stream(c.name)
	if st == nil {
		return "no stream"
	}
	var consumer *adminv1.GetConsumerResponse
	if c.hasConsumer() {
		_, err := c.persist(func(c *cell) (_ []string, err error) {
			consumer, err = c.admin.GetConsumer(c.ctx, &adminv1.GetConsumerRequest{Consumer: c.consumer()})
			return nil, err
		})
		if _, reason, _ := Refusal(err); err != nil && reason != "UNKNOWN_CONSUMER" {
			c.t.Fatal(reason, err)
		}
	}
	found, err := c.persist(func(c *cell) ([]string, error) { return c.admin.get(c, true) })
	c.must(nil, err)
	p := ReplicaOn(c.t, c.leader(), st)
	return fmt.Sprintf("%+v, %d partitions, offsets %d to %d, target %q, %d erasures, other stream %t, consumer %t of %q with lag %d", st.Retention, len(st.Partitions), p.Start(), p.Raft.Log().Bounds().End, found,
		len(p.Erasures.All()), cat.State().Stream(c.other()) != nil, consumer != nil, consumer.GetConsumer().GetFilters(), consumer.GetConsumer().GetLag().GetRecords())
}

// succeeds checks that the operation changes something, or reads all that it asks for.
func (c *cell) succeeds() {
	c.t.Helper()
	if slices.Contains(reads, c.op) {
		c.finds(first, target, last)
		return
	}
	before := c.state()
	c.must(c.do())
	if c.state() == before {
		c.t.Errorf("nothing has changed: %s", before)
	}
}

// finds checks that a read sees a stream with these records.
func (c *cell) finds(want ...string) {
	c.t.Helper()
	if c.op == get || c.op == newest {
		want = slices.DeleteFunc(want, func(v string) bool { return v != target })
	}
	if got, err := c.do(); err != nil || !slices.Equal(got, want) {
		c.t.Errorf("%s through %s gets %.100q, %v; want %q", c.op, c.door.describe().name, got, err, want)
	}
}

// refused checks that the operation fails, changes nothing and does not show the target. It returns the error.
func (c *cell) refused() error {
	c.t.Helper()
	before := c.state()
	got, err := c.do()
	if err == nil || c.ctx.Err() != nil || slices.Contains(got, target) {
		c.t.Fatalf("got %q, %v; want a refusal", got, err)
	}
	if after := c.state(); after != before {
		c.t.Errorf("before the refusal: %s\nafter it: %s", before, after)
	}
	return err
}

func (c *cell) refusedWith(code wire.Code) {
	c.t.Helper()
	if err := c.refused(); !is(err, code) {
		c.t.Errorf("the refusal is %q, want %s", err, code)
	}
}

// everyDoorFinds checks that each way to read sees a stream with these records.
func (c *cell) everyDoorFinds(want ...string) {
	c.t.Helper()
	for _, d := range doors {
		for i, r := range d.describe().ways {
			if reader := *c; r.op == read || r.op == get || r.op == consume {
				reader.op, reader.door, reader.way, reader.use = r.op, d, i, d.connect(c.user, i)
				reader.finds(slices.Clone(want)...)
			}
		}
	}
}

// filler begins the values that only take up room.
const filler = "filler "

// values returns a list with the value, or an empty one for a deletion or a filler.
func values(value []byte) []string {
	if len(value) == 0 || strings.HasPrefix(string(value), filler) {
		return nil
	}
	return []string{strings.TrimSuffix(string(value), padding)}
}

func ended(got []string) bool { return slices.Contains(got, last) }
