package mirror

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// A planned move takes these steps, each for all streams. Each step can be repeated, so the same command continues an
// interrupted move.
//
// The steps use a stream's etag as a fence. Every update gives the stream a new etag, even one that changes nothing,
// and a request that names an older etag fails.
//
//  1. The source drains: it takes no records and delivers none, and its consumers ack what they hold.
//  2. The source is frozen: it refuses acks too. The move waits until it has settled (see Cluster.settle).
//  3. The standby gets a new etag. So it refuses the state of consumers that a running mirror has saved before step 2.
//  4. The source gets a new etag, if it is still read-only, and reports its end offsets.
//  5. The standby gets the last records and the consumers, and is promoted if it still has the etag of step 3.
//
// Cancel reads the etag of the source, gives the standby a new one, and makes the source writable if it still has its
// etag. However the two commands overlap, one of them fails before both clusters take writes.

// streamsAtOnce is how many streams go through a step concurrently.
const streamsAtOnce = 8

// forEach calls do for all pairs, and returns the first error.
func forEach(pairs []*Pair, do func(*Pair) error) error {
	var all errgroup.Group
	all.SetLimit(streamsAtOnce)
	for _, p := range pairs {
		all.Go(func() error {
			if err := do(p); err != nil {
				return fmt.Errorf("stream %s: %w", p.Name, err)
			}
			return nil
		})
	}
	return all.Wait()
}

// update changes a stream, unless somebody else has changed it since st was read.
func (c *Cluster) update(ctx context.Context, st, to *adminv1.Stream, paths ...string) (*adminv1.Stream, error) {
	to.Name = st.Name
	to.Etag = st.Etag
	got, err := adminv1.NewStreamServiceClient(c.Admin).UpdateStream(ctx,
		&adminv1.UpdateStreamRequest{
			Stream:         to,
			UpdateMask:     &fieldmaskpb.FieldMask{Paths: paths},
			RemoveSubjects: true,
			RequestId:      rand.Text(),
		})
	if err != nil {
		return st, err
	}
	return got.Stream, nil
}

// renewEtag gives a standby stream a new etag, by an update that changes nothing else.
func (c *Cluster) renewEtag(ctx context.Context, st *adminv1.Stream) (*adminv1.Stream, error) {
	return c.update(ctx, st, &adminv1.Stream{Mirror: st.Mirror}, "mirror")
}

// settle waits until all leaders enforce the stream's read-only state and have committed their earlier writes.
// It returns the end offsets.
func (c *Cluster) settle(ctx context.Context, st *adminv1.Stream) (ends []uint64, err error) {
	got, err := adminv1.NewMirrorServiceClient(c.Admin).SettleStream(ctx, &adminv1.SettleStreamRequest{Id: st.Id})
	return got.GetEndOffsets(), err
}

// makeReadOnly makes a stream read-only, and returns its end offsets once all leaders enforce that.
func (c *Cluster) makeReadOnly(
	ctx context.Context, st *adminv1.Stream, how *adminv1.ReadOnly,
) (_ *adminv1.Stream, ends []uint64, err error) {
	st, err = c.update(ctx, st, &adminv1.Stream{ReadOnly: how}, "read_only")
	if err == nil {
		ends, err = c.settle(ctx, st)
	}
	return st, ends, err
}

// frozen reports whether a stream is read-only and past draining, so that it refuses acks too.
func frozen(st *adminv1.Stream) bool { return st.ReadOnly != nil && !st.ReadOnly.Draining }

// Move makes the source read-only, and promotes the standby when it has everything. It waits at most drain for consumers
// to ack what they hold. It calls step with a sentence for each step, and returns the names of the promoted streams.
func (s *Standby) Move(ctx context.Context, drain time.Duration, step func(string)) (promoted []string, err error) {
	stopReminders := s.remind(ctx, step)
	defer stopReminders()
	// Repeat until no stream is left, because clients can create streams at the source during the move.
	for {
		v, err := s.surveyWithRetry(ctx)
		if err != nil {
			return promoted, err
		}
		if len(v.with(moving...)) == 0 {
			s.noteRevived(ctx, slices.DeleteFunc(v.with(Promoted), func(p *Pair) bool { return !frozen(p.Source) }))
			return promoted, nil
		}
		s.inMove = true
		if len(v.with(Following, Missing, Discarded)) > 0 {
			if err := s.freeze(ctx, drain, step); err != nil {
				return promoted, err
			}
		}
		names, err := s.handOver(ctx)
		promoted = append(promoted, names...)
		if err != nil {
			return promoted, err
		}
	}
}

// remindEvery is how often a move reminds the user that clients are waiting. Otherwise it would be silent for a long
// time if a cluster is partitioned.
const remindEvery = 15 * time.Second

// remind calls step every remindEvery while the source refuses writes, until stop.
func (s *Standby) remind(ctx context.Context, step func(string)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var reminding sync.WaitGroup
	reminding.Go(func() {
		for backoff.Sleep(ctx, remindEvery) && ctx.Err() == nil {
			if since := s.readOnlySince.Load(); since != nil {
				step("the move has not ended after " + prose.Span(time.Since(*since)) + ", and the source refuses writes; " +
					"to call it off, press Ctrl-C and add --cancel, and --target-lost if the standby is down")
			}
		}
	})
	return func() {
		cancel()
		reminding.Wait()
	}
}

func (s *Standby) surveyWithRetry(ctx context.Context) (v *survey, err error) {
	err = withRetry(ctx, func() (err error) {
		v, err = s.surveyForMove(ctx)
		return err
	})
	return v, err
}

// freeze carries out steps 1 and 2. It copies and checks first, so that no client is stopped for a standby that
// cannot take over.
func (s *Standby) freeze(ctx context.Context, drain time.Duration, step func(string)) error {
	step("copying what the standby lacks")
	if err := s.catchUp(ctx, sendAll); err != nil {
		return err
	}
	if err := withRetry(ctx, func() error {
		v, err := s.surveyForMove(ctx)
		if err != nil {
			return err
		}
		return s.checkLiveHolds(ctx, v.with(Following))
	}); err != nil {
		return err
	}
	s.readOnlySince.CompareAndSwap(nil, new(time.Now()))
	var stopped []*Pair
	stopSource := func(draining bool) error {
		return withRetry(ctx, func() error {
			v, err := s.surveyForMove(ctx)
			if err != nil {
				return err
			}
			stopped = v.with(Following)
			return forEach(stopped, func(p *Pair) error {
				_, _, err := s.Source.makeReadOnly(ctx, p.Source, &adminv1.ReadOnly{
					MovesTo: s.TargetAddress,
					// A stream that an interrupted move has frozen already must not start to accept acks again.
					Draining: draining && !frozen(p.Source),
				})
				return atSource(err)
			})
		})
	}
	const draining = true
	if err := stopSource(draining); err != nil {
		return err
	}
	step("the source takes no more records; waiting for its consumers to ack what they hold")
	if busy := s.drain(ctx, namesOf(stopped), drain); len(busy) > 0 {
		s.Note(fmt.Sprintf("after %s, these consumers still hold records, and will get them again at the target: %s",
			prose.Span(drain), prose.SomeNames(busy)))
	}
	if err := stopSource(!draining); err != nil {
		return err
	}
	step("the source is read-only; copying the last records and acks")
	return s.catchUp(ctx, sendChanged)
}

// drainPoll is how often a move asks whether the consumers have acked.
const drainPoll = 200 * time.Millisecond

// drain waits until no consumer of the streams holds an unacked record. After timeout, it returns those that still
// do.
func (s *Standby) drain(ctx context.Context, streams []string, timeout time.Duration) (busy []string) {
	for end := time.Now().Add(timeout); ; backoff.Sleep(ctx, drainPoll) {
		var err error
		busy, err = s.Source.busyConsumers(ctx, streams)
		if err == nil && len(busy) == 0 {
			return nil
		}
		if time.Now().After(end) || ctx.Err() != nil {
			if err != nil {
				s.Note("it is not known whether consumers still hold records: " + textOf(err))
			}
			return busy
		}
	}
}

// busyConsumers returns the consumers that have received records of the streams, and have not acked or committed
// them. The node does not know what Kafka clients have received, so their groups count as busy while they have
// members and lag.
func (c *Cluster) busyConsumers(ctx context.Context, streams []string) (busy []string, err error) {
	err = c.eachConsumer(ctx, func(one *adminv1.Consumer) error {
		i := slices.IndexFunc(one.Streams, func(name string) bool { return slices.Contains(streams, name) })
		if i < 0 || len(one.Members) == 0 || one.Lag.GetRecords() == 0 {
			return nil
		}
		got, err := adminv1.NewConsumerServiceClient(c.Admin).GetConsumer(ctx,
			&adminv1.GetConsumerRequest{Consumer: one.Name, Stream: one.Streams[i]})
		holdsRecords := func(p *adminv1.ConsumerPartition) bool {
			hasReader := one.Kafka || p.Owner != ""
			uncommitted := hasReader && p.Lag.GetRecords() > 0
			return (uncommitted || p.InFlight > 0) && slices.Contains(streams, p.Stream)
		}
		if slices.ContainsFunc(got.GetConsumer().GetPartitionStates(), holdsRecords) {
			busy = append(busy, one.Name)
		}
		return err
	})
	return busy, err
}

var errCalledOff = errors.New("the source takes writes again, so somebody has called the move off")

// handOver takes steps 3 to 5 for the streams that are read-only at the source, or deleted there.
func (s *Standby) handOver(ctx context.Context) (promoted []string, err error) {
	err = withRetry(ctx, func() error {
		v, err := s.surveyForMove(ctx)
		if err != nil {
			return err
		}
		pairs := slices.DeleteFunc(v.with(Following), func(p *Pair) bool { return !frozen(p.Source) })
		if len(pairs) == 0 && len(v.with(Following)) > 0 {
			// This move has frozen the sources, and none of them is frozen now.
			return errCalledOff
		}
		if err := s.fenceAndCopyRest(ctx, pairs); err != nil {
			return err
		}
		names, err := s.promoteAll(ctx, append(pairs, v.with(Orphaned)...))
		promoted = append(promoted, names...)
		return err
	})
	return promoted, err
}

// fenceAndCopyRest carries out steps 3 and 4, and copies the rest. It returns nil if the standbys have all records and
// acks of their sources, and will keep them.
func (s *Standby) fenceAndCopyRest(ctx context.Context, pairs []*Pair) error {
	if len(pairs) == 0 {
		return nil
	}
	ends := make([][]uint64, len(pairs)) // the end offsets of each source
	if err := forEach(pairs, func(p *Pair) (err error) {
		p.Target, err = s.Target.renewEtag(ctx, p.Target)
		if err == nil {
			_, err = s.Target.settle(ctx, p.Target)
		}
		if err != nil {
			return atTarget(err)
		}
		p.Source, ends[slices.Index(pairs, p)], err = s.Source.makeReadOnly(ctx, p.Source, p.Source.ReadOnly)
		return atSource(err)
	}); err != nil {
		return err
	}
	if err := s.catchUp(ctx, sendAllAndPrune); err != nil {
		return err
	}
	return forEach(pairs, func(p *Pair) error {
		sourceEnds := ends[slices.Index(pairs, p)]
		endsAt := func(r Range, end uint64) bool { return r.End == end }
		ranges, _, err := s.Target.ranges(ctx, p.Target)
		if err == nil && !slices.EqualFunc(ranges, sourceEnds, endsAt) {
			err = errors.New("it does not end where the source does")
		}
		if err != nil {
			return atTarget(err)
		}
		return s.checkFrozenHolds(ctx, p)
	})
}

// promoteAll promotes the standbys, unless their etags have changed. It seals those whose source is sealed.
func (s *Standby) promoteAll(ctx context.Context, pairs []*Pair) (promoted []string, err error) {
	err = forEach(pairs, func(p *Pair) error {
		to := new(adminv1.Stream)
		paths := []string{"restoring"}
		if p.Source.GetSealed() && !p.Target.Sealed {
			to.Sealed = true
			to.Retention = p.Source.Retention
			paths = append(paths, "sealed", "retention")
		}
		_, err := s.Target.update(ctx, p.Target, to, paths...)
		if err == nil {
			s.update(func() { promoted = append(promoted, p.Name) })
		}
		return atTarget(err)
	})
	slices.Sort(promoted)
	return promoted, err
}

// ErrTooLate means that a move cannot be called off.
var ErrTooLate = errors.New("the standby takes writes already")

// Cancel makes the read-only streams of the source writable again, and returns their names. It fails if one of them is
// promoted at the target. With targetLost, it does not ask the target: the caller guarantees that none is.
func (s *Standby) Cancel(ctx context.Context, targetLost bool) (names []string, err error) {
	err = withRetry(ctx, func() error {
		sources, err := s.Source.list(ctx, s.chooses) // first, so that a later step 4 makes these etags stale
		if err != nil {
			return atSource(err)
		}
		var pairs []*Pair
		for _, name := range sources.names() {
			if st := sources.all[name]; st.ReadOnly != nil {
				pairs = append(pairs, &Pair{Name: name, Source: st})
			}
		}
		if !targetLost {
			if err := s.fenceStandbys(ctx, pairs); err != nil {
				return err
			}
		}
		return forEach(pairs, func(p *Pair) error {
			_, err := s.Source.update(ctx, p.Source, new(adminv1.Stream), "read_only")
			if err == nil {
				s.update(func() { names = append(names, p.Name) })
			}
			return atSource(err)
		})
	})
	slices.Sort(names)
	return names, err
}

// fenceStandbys gives the standbys new etags, so that a move that is under way can promote none of them. It fails if
// one is promoted already.
func (s *Standby) fenceStandbys(ctx context.Context, pairs []*Pair) error {
	targets, err := s.Target.list(ctx, s.chooses)
	if err != nil {
		return atTarget(err)
	}
	for _, p := range pairs {
		p.Target = targets.all[p.Name]
		switch relate(s.Source.clusterOrigin(), s.Target.clusterOrigin(), p.Source, p.Target) {
		case Following:
		case Promoted:
			return fmt.Errorf("stream %s: %w", p.Name, ErrTooLate)
		default:
			return fmt.Errorf("stream %s: %w: it moves to %s, and this target is not its standby",
				p.Name, ErrRefused, p.Source.ReadOnly.MovesTo)
		}
	}
	return forEach(pairs, func(p *Pair) error {
		_, err := s.Target.renewEtag(ctx, p.Target)
		return atTarget(err)
	})
}
