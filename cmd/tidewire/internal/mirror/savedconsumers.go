package mirror

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/internal/backup/saved"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// This file copies consumers between two Tidewire clusters, in the encoding of backups. The caller saves them at
// the source, copies the records, and then restores them at the target. So the target has every record that a
// consumer has acked, and all that was published before that ack.

const (
	partitionsInCall = 256
	// compareEvery is how often a partition gets all consumers again. In between it gets those that have changed. A second
	// mirror may have sent older ones meanwhile.
	compareEvery = 30 * time.Second
)

// route names a stream in both clusters.
type route struct {
	name       string
	source     uint64 // the stream's ID at the source
	partitions int
	target     *adminv1.Stream // as it was before the consumers were saved
}

// savedPartition has the consumers of a partition at the source.
type savedPartition struct {
	route
	number    uint32
	consumers map[string][]byte
	removals  uint64 // changes when records are erased, or removed through NATS; 0 if that has never happened
	deletions uint64 // like removals, but acks, TTLs and limits do not change it
	consumed  []byte // the records that a work queue or an interest stream has removed
	err       error  // why the consumers were not saved, or not restored
}

// snapshot has the consumers of some streams.
type snapshot struct {
	began, ended time.Time
	partitions   []*savedPartition
}

// saveConsumers asks a cluster for the consumers of streams.
func (c *Cluster) saveConsumers(ctx context.Context, routes ...route) (*snapshot, error) {
	s := &snapshot{began: time.Now()}
	for _, r := range routes {
		for n := range uint32(r.partitions) {
			s.partitions = append(s.partitions, &savedPartition{route: r, number: n, consumers: make(map[string][]byte)})
		}
	}
	for left := s.partitions; len(left) > 0; {
		request := new(adminv1.SaveConsumersRequest)
		for _, p := range left[:min(len(left), partitionsInCall)] {
			request.Partitions = append(request.Partitions, &adminv1.SavePartitionRequest{Id: p.source, Partition: p.number})
		}
		got, err := adminv1.NewMirrorServiceClient(c.Admin).SaveConsumers(ctx, request,
			grpc.MaxCallRecvMsgSize(math.MaxInt32))
		if err != nil {
			return nil, err
		}
		for i, first := range got.Partitions {
			if err := c.savePages(ctx, left[i], first); err != nil {
				return nil, err
			}
		}
		left = left[len(got.Partitions):]
	}
	s.ended = time.Now()
	return s, nil
}

// savePages takes the first page of a partition, and asks for the others.
func (c *Cluster) savePages(ctx context.Context, p *savedPartition, first *adminv1.SavedConsumers) (err error) {
	if first.Problem != "" {
		p.err = atSource(errors.New(first.Problem))
		return nil
	}
	for page := first.Page; ; {
		for _, data := range page.GetConsumers() {
			one, err := saved.Decode(data)
			if err != nil {
				return err
			}
			p.consumers[one.Name] = data
		}
		if page.GetConsumed() != nil {
			p.consumed = page.Consumed
		}
		p.removals = page.GetRemovals()
		p.deletions = page.GetDeletions()
		if page.GetWithheld() {
			p.err = atSource(errWithheld)
		}
		if page.GetNextPageToken() == "" {
			return nil
		}
		request := &adminv1.SavePartitionRequest{Id: p.source, Partition: p.number, PageToken: page.GetNextPageToken()}
		page, err = adminv1.NewBackupServiceClient(c.Admin).SavePartition(ctx, request,
			grpc.MaxCallRecvMsgSize(math.MaxInt32))
		if err != nil {
			return err
		}
	}
}

var errWithheld = errors.New("a consumer of the stream reads more than you may: " +
	"it needs the permission read on all of its filter")

// restorer gives a target the consumers of snapshots. It is not safe for concurrent use.
type restorer struct {
	target Cluster
	note   func(key, format string, args ...any)
	sent   map[wire.PartitionRef]*sentPartition // by the id at the target
}

// sentPartition remembers what the restorer has sent to one partition of the target.
type sentPartition struct {
	sums     map[string][sha256.Size]byte // the hash of each consumer's state, by name
	refused  map[string]string            // why the target has refused a consumer, by name
	compared time.Time                    // when the target last compared its list of consumers with the source's
	consumed []byte                       // see savedPartition
}

// restoreMode says how thorough restorer.restore is.
type restoreMode int

const (
	sendChanged     restoreMode = iota // send the consumers that have changed
	sendAll                            // also send those that were sent before
	sendAllAndPrune                    // also make a standby drop the consumers that its source lacks
)

// restore sends the consumers. It sets the err of each partition that lacks some.
func (r *restorer) restore(ctx context.Context, s *snapshot, mode restoreMode) error {
	// r.sent stays empty until the end of this function, so an early return makes the next call send everything.
	before := r.sent
	r.sent = make(map[wire.PartitionRef]*sentPartition) // after an error, all are sent again
	sent := make(map[wire.PartitionRef]*sentPartition)
	var parts []*adminv1.MirroredConsumers
	var partitionOf []*savedPartition // for each of parts
	for _, p := range s.partitions {
		if p.err != nil {
			continue
		}
		last := before[p.ref()]
		if last == nil || mode != sendChanged || time.Since(last.compared) > compareEvery {
			// Forget what was sent, so that the partition gets all consumers and compares its list again.
			last = &sentPartition{refused: make(map[string]string)}
		}
		for _, part := range p.requests(last, mode) {
			parts = append(parts, part)
			partitionOf = append(partitionOf, p)
		}
		sent[p.ref()] = last
	}
	for len(parts) > 0 {
		// Send as many parts as fit into one call, and at least one.
		n := 1
		size := proto.Size(parts[0])
		for ; n < min(len(parts), partitionsInCall) && size+proto.Size(parts[n]) <= messageBytes; n++ {
			size += proto.Size(parts[n])
		}
		got, err := adminv1.NewMirrorServiceClient(r.target.Admin).MirrorConsumers(ctx,
			&adminv1.MirrorConsumersRequest{Partitions: parts[:n]})
		if err != nil {
			return err
		}
		for i, result := range got.Partitions {
			r.handleResult(partitionOf[i], result, sent[partitionOf[i].ref()])
		}
		parts = parts[n:]
		partitionOf = partitionOf[n:]
	}
	for _, p := range s.partitions {
		if p.err != nil {
			delete(sent, p.ref())
		} else if refused := sent[p.ref()].refused; len(refused) > 0 && p.target.Mirror.Standby {
			name := slices.Min(slices.Collect(maps.Keys(refused)))
			p.err = fmt.Errorf("%w: consumer %s: %s", ErrRefused, prose.Printable(name), refused[name])
		}
	}
	r.sent = sent
	return nil
}

func (p *savedPartition) ref() wire.PartitionRef {
	return wire.PartitionRef{Stream: p.target.Id, Partition: p.number}
}

// requests returns the consumers that differ from what was last sent to the partition, in parts that fit into a call.
// It updates last as if they were sent.
func (p *savedPartition) requests(last *sentPartition, mode restoreMode) (parts []*adminv1.MirroredConsumers) {
	add := func() *adminv1.MirroredConsumers {
		part := &adminv1.MirroredConsumers{Id: p.target.Id, Partition: p.number}
		parts = append(parts, part)
		if p.target.Mirror.Standby {
			part.Etag = p.target.Etag
		}
		return part
	}
	names := slices.Sorted(maps.Keys(p.consumers))
	sums := make(map[string][sha256.Size]byte)
	size := 0
	for _, name := range names {
		data := p.consumers[name]
		sums[name] = sha256.Sum256(data)
		if sums[name] == last.sums[name] {
			continue
		}
		size += len(data)
		if len(parts) == 0 || size > messageBytes {
			add()
			size = len(data)
		}
		delete(last.refused, name)
		parts[len(parts)-1].Consumers = append(parts[len(parts)-1].Consumers, data)
	}
	last.sums = sums
	consumedMore := p.target.Mirror.Standby && !bytes.Equal(p.consumed, last.consumed)
	// The list of all names lets the target find the consumers that only it has. It goes with each complete send, and
	// to a standby also when acks have removed more records.
	if last.compared.IsZero() || consumedMore {
		part := add()
		part.Compare = true
		part.SourceNames = names
		part.RemoveOthers = mode == sendAllAndPrune
		part.Consumed = p.consumed
		last.compared = cmp.Or(last.compared, time.Now())
		last.consumed = p.consumed
	}
	return parts
}

// handleResult records the target's answer for one partition, and tells the user of consumers that differ.
func (r *restorer) handleResult(p *savedPartition, result *adminv1.MirroredResult, sent *sentPartition) {
	if result.Problem != "" {
		p.err = cmp.Or(p.err, atTarget(errors.New(result.Problem)))
	}
	for name, why := range result.Refused {
		sent.refused[name] = why
		r.note("consumer "+name+why, "consumer %s %v: %s", prose.Printable(name), errNotCopied, why)
	}
	for name, why := range result.Halted {
		r.note("halted "+name, "at the target, consumer %s pushes nothing until its application creates or "+
			"updates it with valid credentials: %s",
			prose.Printable(name), why)
	}
	for _, name := range result.Ahead {
		r.note("ahead "+name, noteAhead, prose.Printable(name))
	}
	for _, name := range result.Others {
		r.note("only "+name, noteOnlyAtTarget, prose.Printable(name))
	}
}

const (
	noteAhead = "consumer %s is further at the target than at the source, and stays there; " +
		"`tidewire consumer seek` moves it back"
	noteOnlyAtTarget = "consumer %s exists only at the target; `tidewire consumer rm` removes it"
)

// outcome returns the first error in each stream of a snapshot, or nil. It also counts the consumers.
func (s *snapshot) outcome() (errs map[string]error, consumers int) {
	errs = make(map[string]error)
	names := make(map[string]bool)
	for _, p := range s.partitions {
		errs[p.name] = cmp.Or(errs[p.name], p.err)
		if p.err != nil {
			continue
		}
		for name := range p.consumers {
			names[name] = true
		}
	}
	return errs, len(names)
}

// planConsumers asks the source for its consumers. It returns the function that copies them after the records.
func (m *Mirror) planConsumers(ctx context.Context) (copyThem func() error) {
	if m.SkipConsumers {
		return func() error { return nil }
	}
	if source, foreign := m.Source.(foreignSource); foreign {
		all, err := source.Consumers(ctx)
		return func() error { return cmp.Or(atSource(err), m.copyConsumers(ctx, all)) }
	}
	source := m.Source.(*tidewireSource)
	st, err := source.get(ctx)
	var s *snapshot
	if err == nil {
		s, err = source.saveConsumers(ctx, route{
			name:       m.Name,
			source:     st.Id,
			partitions: int(st.Partitions),
			target:     m.targetStream,
		})
	}
	return func() error {
		if err != nil {
			return atSource(err)
		}
		m.restorer.target = m.Target
		m.restorer.note = m.note
		if err := m.restorer.restore(ctx, s, m.restoreMode); err != nil {
			return atTarget(err)
		}
		errs, count := s.outcome()
		m.update(func() { m.progress.Consumers = count })
		return errs[m.Name]
	}
}
