//go:build sim

package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// team owns a consumer and some streams. It takes random steps, and compares the cluster with the model after each.
//
// Its records have the subjects TEAM.AREA.STREAM.TYPE. A filter selects one type in all streams of one area.
type team struct {
	*trial
	*model
	name             string
	producer, reader *client.Client
	streams          []*modelStream // that exist
	created          int            // streams so far
	members, fenced  []*teamMember
	conns            map[*machine]*grpc.ClientConn
	agreedIndex      uint64   // all catalogs have reached it once
	asked            *machine // by the last call
	calm             bool     // the faults have ended, so each change takes effect at once
}

// modelWork has two teams, so that one can continue while a call of the other waits. In a careful trial they wait
// until the end, because `why` warns of a consumer without members.
func (r *trial) modelWork() {
	teams := []*team{r.newTeam("red"), r.newTeam("blue")}
	for _, t := range teams {
		r.goWriter("team "+t.name, func() {
			for !r.careful && r.pause(time.Second) && !r.t.Failed() {
				t.step()
			}
		})
	}
	r.finally(func() {
		for _, t := range teams {
			t.finish()
		}
	})
}

func (r *trial) newTeam(name string) *team {
	t := &team{trial: r, model: newModel(), name: name, conns: map[*machine]*grpc.ClientConn{},
		producer: r.connect(), reader: r.connect(client.WithCloseTimeout(2 * time.Second))}
	t.addStream()
	r.await("create", patience, r.settled)
	t.publish()
	return t
}

func (t *team) step() {
	steps := []func(){t.addStream, t.addStream, t.addPartition, t.deleteStream}
	if t.now().exists() {
		steps = append(steps, t.addMember, t.addMember, t.addMember, t.removeMember, t.removeMember, t.changeSettings,
			t.addFilter, t.addFilter, t.replaceFilters, t.rollBack, t.seek, t.seek, t.seek, t.switchPause, t.expire, t.deleteConsumer)
	} else {
		steps = append(steps, slices.Repeat([]func(){t.createConsumer}, 8)...)
	}
	if t.now().paused {
		steps = append(steps, t.switchPause, t.switchPause, t.switchPause)
	}
	if t.now().exists() && t.calm {
		steps = append(steps, t.deploy, t.deploy, t.deploy)
	}
	pick(steps...)()
	t.publish()
	t.compare()
}

// finish checks what the faults have left, and then the rules that hold only without faults.
func (t *team) finish() {
	t.catchUp()
	t.calm = true
	for i := 0; i < 4 && !t.t.Failed(); i++ {
		t.step()
	}
	for t.now().exists() && len(t.reached(t.now().filters)) == 0 && !t.t.Failed() { // it must get all of a later stream
		t.deleteStream()
		t.addStream()
		t.publish()
	}
	if t.catchUp(); t.now().exists() && !t.t.Failed() {
		t.shareName()
		t.deleteConsumer()
		t.compare()
	}
}

// catchUp checks that the members of deleted consumers have ended, and that a member gets all that the consumer owes.
func (t *team) catchUp() {
	if t.t.Failed() {
		return
	}
	t.until("complete lag", func() bool { t.compare(); return !t.now().heard.Equal(notYet) })
	for _, m := range t.fenced {
		t.until("end of a deleted consumer's member", func() bool { return m.ended })
	}
	if t.now().paused {
		t.switchPause()
		t.until("complete lag", func() bool { t.compare(); return !t.now().heard.Equal(notYet) })
	}
	if len(t.reached(t.now().filters)) == 0 {
		return
	}
	t.joinWith(t.now().filters, client.FromNext())
	t.await("skipped", patience, func() error {
		for _, s := range t.streams {
			if missing, _ := t.lag(s, notYet); len(missing) > 0 {
				return fmt.Errorf("%s has not got %v of %s", t.name, missing, s.name)
			}
		}
		return nil
	})
	t.until("lag of 0", func() bool { c := t.compare(); return c != nil && c.Lag.GetRecords() == 0 })
}

// compare checks the existence, the settings and the lag. It returns the consumer if all its partitions have answered.
func (t *team) compare() *adminv1.Consumer {
	var reply adminv1.GetConsumerResponse
	began, agreed, want := time.Now(), t.catalogsAgree(), t.now().definition
	if agreed {
		t.agreedIndex = max(t.agreedIndex, uint64(t.machines[0].node().Catalog.State().Index))
	}
	rewound := t.hasRewoundCatalog()
	err := t.try(adminv1.ConsumerService_GetConsumer_FullMethodName, &adminv1.GetConsumerRequest{Consumer: t.name}, &reply)
	if err != nil && status.Code(err) != codes.NotFound {
		return nil
	}
	c := reply.Consumer
	got := definition{slices.Sorted(slices.Values(c.GetFilters())), modelSettings{queue: c.GetQueue() != nil,
		paused: c.GetPausedUntil() != nil, expire: c.GetExpire().AsDuration(), ackWait: c.GetQueue().GetAckWait().AsDuration()}}
	is := func(c *change) bool {
		return slices.Equal(got.filters, c.filters) && got.modelSettings == c.modelSettings
	}
	oldest := t.lastHeard()
	if restarts := t.asked.node() == nil; restarts || rewound || t.hasRewoundCatalog() {
		oldest = 0
	}
	behind := c.GetUnknownPartitions() > 0 && slices.ContainsFunc(t.history[oldest:], is) // as a partitioned node is
	if !is(t.now()) && !behind || c.GetSettingsDiffer() {
		t.fail("definition", "%s is %+v, want %+v: %v", t.name, got, want, c)
	}
	if c.GetUnknownPartitions() > 0 {
		return nil
	}
	if agreed {
		t.hear()
	}
	partitions := 0
	for _, s := range t.reached(want.filters) {
		partitions += len(s.partitions)
		t.compareLag(s, began, c)
	}
	if len(c.GetPartitionStates()) != partitions {
		t.fail("partitions", "%s has %d partitions, want %d: %v", t.name, len(c.GetPartitionStates()), partitions, c)
	}
	return c
}

// hasRewoundCatalog reports whether a node has restarted, and no leader has told it yet that its last entries are committed.
func (t *team) hasRewoundCatalog() bool {
	return slices.ContainsFunc(t.machines, func(m *machine) bool {
		return m.node() != nil && uint64(m.node().Catalog.State().Index) < t.agreedIndex
	})
}

func (t *team) compareLag(s *modelStream, began time.Time, c *adminv1.Consumer) {
	var counted, atMost int
	for _, p := range c.GetPartitionStates() {
		if p.Stream == s.name {
			if atMost += int(p.Lag.GetRecords()); !p.Lag.GetAtMost() {
				counted += int(p.Lag.GetRecords())
			}
		}
	}
	least, most := t.lag(s, began)
	if t.counts["lags"]++; atMost < len(least) || counted > most {
		t.fail("lag", "%s has a lag of %d in %s, want %d to %d, with %v: %v", t.name, atMost, s.name, len(least), most, least, c)
	}
}

// publish does not wait for the acks, because a partition may be down.
func (t *team) publish() {
	for range min(2*len(t.streams), 3) {
		s, id := pick(t.streams...), []byte(strconv.Itoa(len(t.records)))
		r := &modelRecord{stream: s, subject: s.subjects[:len(s.subjects)-1] + pick("x", "y"), sent: time.Now(), acked: notYet}
		t.records = append(t.records, r)
		t.goWriter("a publish of "+t.name, func() {
			ack, err := t.producer.Publish(t.ctx, client.Message{Subject: r.subject, Key: id, Value: id})
			if !s.deleted && t.ok(err, "publish to "+s.name) {
				r.acked, r.place = time.Now(), place{ack.Partition, ack.Offset}
			}
		})
	}
}

func (t *team) reached(filters filterSet) []*modelStream {
	return slices.DeleteFunc(slices.Clone(t.streams), func(s *modelStream) bool { return !filters.overlaps(s.subjects) })
}

// try makes one call, at a node that runs.
func (t *team) try(method string, request, reply proto.Message) error {
	running := slices.DeleteFunc(slices.Clone(t.machines), func(m *machine) bool { return m.node() == nil })
	if len(running) == 0 {
		return status.Error(codes.Unavailable, "no node runs")
	}
	m := pick(running...)
	t.asked = m
	if t.conns[m] == nil {
		t.conns[m] = must(grpc.NewClient("passthrough:///"+m.address(), grpcOptions(t.clients[0])...))
	}
	ctx, cancel := context.WithTimeout(t.ctx, 10*time.Second)
	defer cancel()
	err := t.conns[m].Invoke(ctx, method, request, reply)
	if err != nil {
		t.conns[m].Close()
		delete(t.conns, m)
	}
	return err
}

// call repeats a call until it succeeds or has one of these results.
func (t *team) call(method string, request proto.Message, results ...codes.Code) (code codes.Code) {
	t.repeat(func() error {
		err := t.try(method, request, new(emptypb.Empty))
		t.say("  %s: %s %v: %v", t.name, proto.MessageName(request).Name(), request, err)
		if code = status.Code(err); slices.Contains(results, code) {
			return nil
		}
		if code == codes.NotFound || code == codes.InvalidArgument {
			t.fail("refused", "%s %v: %v", method, request, err)
		}
		return err
	})
	return code
}

// repeat makes attempts until one succeeds. A failed one may still be on its way, and would undo later changes. So the
// next one waits until nothing holds it up.
func (t *team) repeat(attempt func() error) {
	held := func() bool {
		return len(t.net.cut) > 0 || slices.ContainsFunc(t.machines, func(m *machine) bool { return m.disk.Hung })
	}
	for failures := 0; !t.t.Failed() && t.ctx.Err() == nil; time.Sleep(time.Second) {
		err := attempt()
		if err == nil {
			return
		}
		if t.load.Err() != nil {
			failures++
		}
		if failures == 60 || errors.Is(err, client.ErrFenced) {
			t.fail("refused", "%s: %v", t.name, err)
		}
		for held() && t.ctx.Err() == nil {
			time.Sleep(10 * time.Millisecond)
		}
	}
}

// catalogsAgree reports whether all nodes run, and have applied the same commands.
func (w *world) catalogsAgree() bool {
	return !slices.ContainsFunc(w.machines, func(m *machine) bool {
		return m.node() == nil || m.node().Catalog.State().Index != w.machines[0].node().Catalog.State().Index
	})
}

// leaderships counts the partitions that the filters reach, with and without a leader. Each election changes terms.
func (t *team) leaderships(filters filterSet) (up, down int, terms uint64) {
	for _, s := range t.reached(filters) {
		for number := range s.partitions {
			down++
			for _, m := range t.machines {
				if m.node() == nil || m.node().Catalog.State().Stream(s.name) == nil {
					continue
				}
				if p := m.replica(m.node().Catalog.State().Stream(s.name).ID, number); p != nil && p.Leads() {
					up, down, terms = up+1, down-1, terms+uint64(p.Raft.Group().Term())
					break
				}
			}
		}
	}
	return up, down, terms
}
