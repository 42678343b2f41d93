//go:build sim

package sim

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/fieldmaskpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// addStream prefers one replica, so that partitions are down while the catalog has a majority.
func (t *team) addStream() {
	if len(t.streams) == 3 {
		return
	}
	t.created++
	s := &modelStream{name: fmt.Sprint(t.name, t.created), subjects: fmt.Sprintf("%s.%s.%d.*", t.name, pick("a", "b"), t.created),
		partitions: slices.Repeat([]time.Time{time.Now()}, pick(1, 1, 2))}
	replicas := pick(1, 1, 1, t.replicas)
	if slices.ContainsFunc(t.harm, func(fault string) bool { return slices.Contains(losingFaults, fault) }) {
		replicas = t.replicas
	}
	t.call(adminv1.StreamService_CreateStream_FullMethodName, &adminv1.CreateStreamRequest{RequestId: s.name, Stream: &adminv1.Stream{
		Name: s.name, Subjects: []string{s.subjects}, Partitions: uint32(len(s.partitions)), Replicas: uint32(replicas)}})
	t.streams = append(t.streams, s)
}

func (t *team) addPartition() {
	if len(t.streams) == 0 {
		return
	}
	s := pick(t.streams...)
	s.partitions = append(s.partitions, time.Now())
	t.call(adminv1.StreamService_UpdateStream_FullMethodName,
		&adminv1.UpdateStreamRequest{Stream: &adminv1.Stream{Name: s.name, Partitions: uint32(len(s.partitions))}})
}

func (t *team) deleteStream() {
	if len(t.streams) == 0 {
		return
	}
	s := pick(t.streams...)
	s.deleted = true
	t.streams = slices.DeleteFunc(t.streams, func(s *modelStream) bool { return s.deleted })
	t.call(adminv1.StreamService_DeleteStream_FullMethodName, &adminv1.DeleteStreamRequest{Name: s.name}, codes.NotFound)
}

// moreFilters returns these filters and a random one, which may be among them.
func (t *team) moreFilters(filters filterSet) filterSet {
	all := append(slices.Clone(filters), fmt.Sprintf("%s.%s.*.%s", t.name, pick("a", "b"), pick("x", "y", "*")))
	slices.Sort(all)
	return slices.Compact(all)
}

// change tells the model of a call, and makes it.
func (t *team) change(d definition, start *modelStart, call func()) {
	filters := slices.Concat(t.now().filters, d.filters)
	_, downBefore, termsBefore := t.leaderships(filters)
	c := t.begin(d, start)
	if c.clockError = 300 * time.Millisecond; slices.Contains(t.harm, "clock") {
		c.clockError += 2 * time.Minute
	}
	call()
	c.ended = time.Now()
	_, down, terms := t.leaderships(filters)
	if t.counts["changes"]++; min(down, downBefore) > 0 {
		t.counts["changes while down"]++
	}
	if t.calm && down == 0 && terms == termsBefore { // all leaders have answered
		if t.hear(); start == nil || start.from != wire.FromTime {
			c.clockError = 0
		}
	}
}

func (d definition) message() *adminv1.ConsumerSettings {
	return &adminv1.ConsumerSettings{Filters: d.filters, Expire: durationpb.New(d.expire), AckWait: durationpb.New(d.ackWait)}
}

// withSettings returns d with random settings, with which it does not expire during a run.
func (d definition) withSettings() definition {
	if d.expire = pick(0, time.Hour, 2*time.Hour); d.queue {
		d.ackWait = pick(4*time.Second, 5*time.Second, 6*time.Second)
	}
	return d
}

func (t *team) createConsumer() {
	d := definition{t.moreFilters(t.moreFilters(nil)), modelSettings{queue: pick(true, false)}}.withSettings()
	waits := len(t.reached(d.filters)) == 0
	if waits && pick(true, true, false) { // most consumers are to have records
		return
	}
	if waits || t.choosesJoin(d.filters) { // the admin API needs a stream
		t.changeByJoin(d, d.filters)
		return
	}
	request := &adminv1.CreateConsumerRequest{Consumer: t.name, Kind: "positions", Settings: d.message(), FromNext: pick(true, false)}
	start := &modelStart{from: wire.FromFirst}
	if request.FromNext {
		start.from = wire.FromNext
	}
	if d.queue {
		request.Kind = "queue"
	}
	t.change(d, start, func() { t.call(adminv1.ConsumerAdminService_CreateConsumer_FullMethodName, request) })
}

// changeByJoin lets a member with these filters make the definition d.
func (t *team) changeByJoin(d definition, filters filterSet) {
	start, option := &modelStart{from: wire.FromFirst}, client.FromFirst()
	if pick(true, false) {
		start.from, option = wire.FromNext, client.FromNext()
	}
	t.change(d, start, func() {
		t.now().byJoin = true
		t.joinWith(filters, option)
	})
}

// choosesJoin decides whether a member sets these filters, or the operator. A join changes nothing at a leader that
// still follows an earlier definition which has them.
func (t *team) choosesJoin(filters filterSet) bool {
	up, _, _ := t.leaderships(filters)
	known := slices.ContainsFunc(t.history[t.lastHeard():], func(c *change) bool { return c.filters.includes(filters) })
	return up > 0 && !known && pick(true, false)
}

func (t *team) update(d definition, path string, results ...codes.Code) (code codes.Code) {
	t.change(d, nil, func() {
		code = t.call(adminv1.ConsumerAdminService_UpdateConsumer_FullMethodName, &adminv1.UpdateConsumerRequest{
			Consumer: t.name, Settings: d.message(), UpdateMask: &fieldmaskpb.FieldMask{Paths: []string{path}}}, results...)
	})
	return code
}

func (t *team) changeSettings() {
	d, other := t.now().definition, t.now().withSettings()
	if d.ackWait != other.ackWait {
		d.ackWait = other.ackWait
		t.update(d, "ack_wait")
	} else {
		t.update(other, "expire")
	}
}

func (t *team) addFilter() { t.setFilters(t.moreFilters(t.now().filters)) }

func (t *team) replaceFilters() {
	t.removeMembers()
	t.setFilters(t.moreFilters(nil))
}

func (t *team) setFilters(filters filterSet) {
	d := t.now().definition
	kept := d.filters.afterJoin(filters)
	switch {
	case !t.sharesStream(filters):
	case t.canWait(kept, filters) && t.choosesJoin(filters):
		d.filters = kept
		t.changeByJoin(d, filters)
	default:
		d.filters = filters
		t.update(d, "filters")
	}
}

// canWait reports whether the records of all, which a member with the filters own does not ask for, are in other streams.
func (t *team) canWait(all, own filterSet) bool {
	return !slices.ContainsFunc(t.reached(own), func(s *modelStream) bool {
		return slices.ContainsFunc([]string{"x", "y", "z"}, func(last string) bool {
			subject := strings.TrimSuffix(s.subjects, "*") + last
			return all.overlaps(subject) && !own.overlaps(subject)
		})
	})
}

// rollBack checks that a first member with fewer filters changes nothing. It may be refused only if the records of the
// others cannot wait.
func (t *team) rollBack() {
	all := t.now().filters
	fewer := filterSet{pick(all...)}
	if up, _, _ := t.leaderships(fewer); up == 0 {
		return
	}
	t.removeMembers()
	t.repeat(func() error {
		err := t.tryJoin(fewer, client.FromNext())
		if errors.Is(err, client.ErrConsumerExists) && !t.canWait(all, fewer) {
			t.counts["refused rollbacks"]++
			return nil
		}
		return err
	})
}

// sharesStream reports whether filters reach a stream of the consumer. Otherwise they mean another one with its name.
func (t *team) sharesStream(filters filterSet) bool {
	return slices.ContainsFunc(t.reached(filters), func(s *modelStream) bool { return t.now().filters.overlaps(s.subjects) })
}

// deploy checks that, while a member runs, a join with fewer filters changes nothing, and other filters are refused.
// During faults, the cluster may have lost that member.
func (t *team) deploy() {
	d := t.now().definition
	fewer, other := filterSet{pick(d.filters...)}, t.moreFilters(nil)
	if len(t.reached(fewer)) == 0 {
		return
	}
	t.joinWith(d.filters, client.FromNext())
	t.joinWith(fewer, client.FromNext())
	if t.sharesStream(other) && !d.filters.includes(other) {
		if err := t.tryJoin(other, client.FromFirst()); !errors.Is(err, client.ErrConsumerExists) {
			t.fail("accepted", "%s has members with %v, and a join with %v gets: %v", t.name, d.filters, other, err)
		}
	}
}

func (t *team) seek() {
	streams := t.reached(t.now().filters)
	if len(streams) == 0 {
		return
	}
	request := &adminv1.SeekConsumerRequest{Consumer: t.name}
	start := &modelStart{from: pick(wire.FromFirst, wire.FromNext, wire.FromTime), only: pick(nil, nil, pick(streams...))}
	if start.only != nil {
		request.Stream = start.only.name
	}
	switch start.from {
	case wire.FromFirst:
		request.To = &adminv1.SeekConsumerRequest_First{First: true}
	case wire.FromNext:
		request.To = &adminv1.SeekConsumerRequest_Next{Next: true}
	default:
		start.at = pick(t.records...).sent
		request.To = &adminv1.SeekConsumerRequest_Time{Time: timestamppb.New(start.at)}
	}
	t.change(t.now().definition, start, func() { t.call(adminv1.ConsumerService_SeekConsumer_FullMethodName, request) })
}

func (t *team) switchPause() {
	d := t.now().definition
	d.paused = !d.paused
	t.change(d, nil, func() {
		if d.paused {
			t.call(adminv1.ConsumerAdminService_PauseConsumer_FullMethodName, &adminv1.PauseConsumerRequest{Consumer: t.name})
		} else {
			t.call(adminv1.ConsumerAdminService_ResumeConsumer_FullMethodName, &adminv1.ResumeConsumerRequest{Consumer: t.name})
		}
	})
}

// expire gives the consumer a short expiry for a while. The call that takes it back shows whether the consumer is gone.
func (t *team) expire() {
	before, short := t.now().definition, t.now().definition
	short.expire = pick(time.Second, 3*time.Second)
	inUse := t.calm && len(t.reached(short.filters)) > 0 && pick(true, false)
	if t.removeMembers(); inUse {
		t.joinWith(short.filters, client.FromNext())
	}
	silent := t.staysSilent()
	t.update(short, "expire", codes.NotFound)
	time.Sleep(rand.N(3 * short.expire))
	if t.calm && !inUse && !short.paused {
		t.until("expiry", func() bool {
			request := &adminv1.GetConsumerRequest{Consumer: t.name}
			return t.call(adminv1.ConsumerService_GetConsumer_FullMethodName, request, codes.NotFound) == codes.NotFound
		})
	}
	if t.update(before, "expire", codes.NotFound) != codes.NotFound {
		return
	}
	if silent = silent && t.staysSilent(); inUse || silent || !t.mayExpire(short) {
		t.fail("expired", "%s %+v: used %v ago, in use %t, silent %t", t.name, short, time.Since(t.used), inUse, silent)
	}
	t.counts["expiries"]++
	t.change(definition{}, nil, func() {})
}

// staysSilent reports whether the only replica of one of the consumer's partitions is on a node that stays down.
func (t *team) staysSilent() bool {
	down := slices.IndexFunc(t.machines, func(m *machine) bool { return m.staysDown })
	up := slices.IndexFunc(t.machines, func(m *machine) bool { return m.node() != nil })
	if down < 0 || up < 0 {
		return false
	}
	return slices.ContainsFunc(t.reached(t.now().filters), func(s *modelStream) bool {
		st := t.machines[up].node().Catalog.State().Stream(s.name)
		return st != nil && slices.Equal(st.Partitions[0].Nodes, []uint64{uint64(t.machines[down].id)})
	})
}

func (t *team) deleteConsumer() {
	for _, m := range t.members {
		m.last = len(t.history) - 1
	}
	t.members, t.fenced = nil, append(t.fenced, t.members...)
	t.change(definition{}, nil, func() {
		t.call(adminv1.ConsumerService_DeleteConsumer_FullMethodName, &adminv1.DeleteConsumerRequest{Consumer: t.name}, codes.NotFound)
	})
}

// shareName creates a second consumer with the name, and checks that no stream can join the two.
func (t *team) shareName() {
	other := "other" + t.name
	t.call(adminv1.StreamService_CreateStream_FullMethodName,
		&adminv1.CreateStreamRequest{RequestId: other, Stream: &adminv1.Stream{Name: other, Subjects: []string{other + ".1"}, Replicas: 1}})
	t.call(adminv1.ConsumerAdminService_CreateConsumer_FullMethodName, &adminv1.CreateConsumerRequest{
		Consumer: t.name, Kind: "positions", Settings: &adminv1.ConsumerSettings{Filters: []string{other + ".*"}}})
	both := &adminv1.Stream{Name: "both" + t.name, Subjects: []string{other + ".2", t.name + ".*.0.*"}, Replicas: 1}
	if t.try(adminv1.StreamService_CreateStream_FullMethodName, &adminv1.CreateStreamRequest{Stream: both}, new(emptypb.Empty)) == nil {
		t.fail("accepted", "two consumers with the name %s reach stream %s", t.name, both.Name)
	}
}

type teamMember struct {
	*modelMember
	io.Closer
	ended bool
}

// addMember passes a start, which must not count.
func (t *team) addMember() {
	if up, _, _ := t.leaderships(t.now().filters); up > 0 && len(t.members) < 2 {
		t.joinWith(t.now().filters, pick(client.FromFirst(), client.FromNext()))
	}
}

func (t *team) joinWith(filters filterSet, start client.Start) {
	t.repeat(func() error { return t.tryJoin(filters, start) })
}

func (t *team) tryJoin(filters filterSet, start client.Start) (err error) {
	ctx, cancel := context.WithTimeout(t.ctx, *flagFor+patience)
	defer cancel()
	m, d, more := &teamMember{modelMember: t.join(filters)}, t.now(), client.MoreFilters(filters[1:]...)
	var each func() error
	if d.queue {
		var q *client.Queue
		q, err = t.reader.Queue(ctx, t.name, filters[0], more, start, client.ExpireAfter(d.expire), client.AckWait(d.ackWait))
		m.Closer, each = q, func() error {
			return q.Each(t.ctx, func(job client.Delivery) error { return t.receive(m, job.Record) })
		}
	} else {
		var c *client.Consumer
		c, err = t.reader.Consumer(ctx, t.name, filters[0], more, start, client.ExpireAfter(d.expire))
		m.Closer, each = c, func() error { return c.Each(t.ctx, func(rec client.Record) error { return t.receive(m, rec) }) }
	}
	if t.say("  %s: join with %v from %v, %+v: %v", t.name, filters, start, d.modelSettings, err); err != nil {
		return err
	}
	t.members, t.used = append(t.members, m), m.joined
	go func() {
		err := each()
		for errors.Is(err, client.ErrUnknownStream) {
			err = each()
		}
		m.ended = true
		switch deleted, narrowed := t.mayEnd(m.modelMember); {
		case errors.Is(err, client.ErrSubscriptionClosed):
		case errors.Is(err, client.ErrFenced) && deleted:
		case errors.Is(err, client.ErrConsumerExists) && narrowed:
		default:
			t.fail("member", "%s with %v: %v", t.name, filters, err)
		}
	}()
	return nil
}

func (t *team) receive(m *teamMember, rec client.Record) error {
	r := t.records[must(strconv.Atoi(string(rec.Value)))]
	if t.counts["deliveries"]++; !t.deliver(m.modelMember, r) {
		t.fail("extra", "%s with %v has got %s/%d offset %d, %s, sent at %.4f", t.name, m.filters,
			rec.Stream, rec.Partition, rec.Offset, rec.Subject, r.sent.Sub(t.began).Seconds())
	}
	return nil
}

func (t *team) removeMember() {
	if len(t.members) == 0 {
		return
	}
	m := t.members[0]
	t.members = t.members[1:]
	processed := m.got
	err := m.Close()
	if t.say("  %s: leave with %v: %v", t.name, m.filters, err); err == nil {
		t.store(m.first, processed)
	}
}

func (t *team) removeMembers() {
	for len(t.members) > 0 {
		t.removeMember()
	}
}
