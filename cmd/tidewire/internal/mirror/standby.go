package mirror

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/internal/catalog/streamsettings"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Standby keeps a standby stream at the target for each chosen stream of a source cluster. Set the exported fields first.
// Only Progress and Streams may be called beside another method.
//
// Three loops run side by side: one surveys both clusters and starts a round for each stream that has none running, one
// copies the consumers, and one reports. Like a Mirror, it keeps no state that it cannot find again.
type Standby struct {
	Source, Target Cluster
	// SourceAddress and TargetAddress are how people and the errors of clients name the clusters.
	SourceAddress, TargetAddress string
	Patterns                     []string // of the names of streams; see CheckPatterns
	Replicas                     int      // of new streams; 0: the target decides
	Access                       bool     // also copy ACLs, quotas and revocations
	Note                         func(string)

	limited  atomic.Bool // the user may not read all subjects of the source
	restorer restorer
	reporter reporter
	rounds   sync.WaitGroup
	notes    notes
	// finishing says that a move copies the streams which an interrupted one has not promoted, also those that the
	// target lacks.
	finishing bool
	refusing  atomic.Pointer[time.Time] // when a move began to make the source read-only

	mu        sync.Mutex // guards the fields below, and those of each follower
	followers map[string]*follower
	orphans   []*Pair
	surveyed  time.Time // when the last successful survey began
	surveying time.Time // when the current one began; zero if none runs
	promoted  bool      // some streams have been promoted
	failure   error     // of the last survey
	denied    error     // of the last copy of the access settings
	consumers int
	copied    uint64 // records, by followers that have ended
}

// follower is the state of one stream of the source.
type follower struct {
	mirror *Mirror
	route  route     // its target is nil until there is a standby stream
	busy   bool      // a round is running
	ended  time.Time // of its last round

	records      time.Time // the target has the records that the source had then
	consumers    time.Time // and the consumers
	complete     time.Time // the same, unless the source is a mirror itself, and older
	source       *Stream   // of the last round that has succeeded
	err          error     // of its last round
	consumersErr error

	// Only its round uses these; see checkHolds.
	compared time.Time
	dropped  error
}

const (
	// consumerPause is the least time between two copies of the consumers. It grows with the time that they take.
	consumerPause = time.Second
	accessPause   = 10 * time.Second
	// failedPause is the wait after a round of a stream has failed.
	failedPause = time.Second
	// createsAtOnce is how many streams are created at a time.
	createsAtOnce = 8
)

// ErrPromoted ends a Standby whose streams have taken over.
var ErrPromoted = errors.New("the streams were promoted at the target")

// creating limits how many streams the process creates at a time.
var creating = make(chan struct{}, createsAtOnce)

func (s *Standby) note(key, format string, args ...any) { s.notes.once(s.Note, key, format, args...) }

func (s *Standby) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
}

// Run copies until ctx ends. It calls after when it has surveyed the clusters. Errors: ErrPromoted; one for which
// trying again is of no use.
func (s *Standby) Run(ctx context.Context, pause time.Duration, after func()) error {
	ctx, cancel := context.WithCancel(ctx)
	defer s.startReports(ctx)()
	var loops sync.WaitGroup
	defer s.rounds.Wait()
	defer loops.Wait()
	defer cancel()
	loops.Go(func() {
		repeat(ctx, consumerPause, func() {
			s.copyConsumers(ctx, changes, func(t time.Time) error { return s.awaitRecords(ctx, t, pause) })
		})
	})
	startAccess := sync.OnceFunc(func() { loops.Go(func() { repeat(ctx, accessPause, func() { s.copyAccess(ctx) }) }) })
	for failures := 0; ctx.Err() == nil; {
		began := time.Now()
		err := s.advance(ctx, false)
		failures++
		if !isPermanent(err) {
			failures = 0
		}
		if errors.Is(err, ErrPromoted) || errors.Is(err, errReversed) || failures == maxPermanentFailures {
			return err
		}
		after()
		if err != nil {
			backoff.Sleep(ctx, failedPause)
		} else {
			startAccess()
		}
		backoff.Sleep(ctx, pause-time.Since(began))
	}
	return ctx.Err()
}

// repeat calls do until ctx ends. If do takes long, so does the pause.
func repeat(ctx context.Context, pause time.Duration, do func()) {
	for ctx.Err() == nil {
		began := time.Now()
		do()
		backoff.Sleep(ctx, min(max(pause, time.Since(began)), reportEvery))
	}
}

// Once copies all that the source has now.
func (s *Standby) Once(ctx context.Context) error {
	defer s.startReports(ctx)()
	return s.catchUp(ctx, everything)
}

// catchUp makes passes until one has copied everything.
func (s *Standby) catchUp(ctx context.Context, mode restoreMode) error {
	return withRetry(ctx, func() error {
		if err := s.pass(ctx); err != nil { // the consumers need their streams
			return err
		}
		s.copyAccess(ctx)
		began := time.Now()
		s.copyConsumers(ctx, mode, func(time.Time) error { return s.pass(ctx) })
		return cmp.Or(s.Progress().Err, s.lacksConsumers(began))
	})
}

// withRetry repeats an idempotent step, because a leader may change, or another mirror may work at the same time.
func withRetry(ctx context.Context, do func() error) error {
	for round := 1; ; round++ {
		err := do()
		lastRound := round == onceRounds || ctx.Err() != nil
		if err == nil || needsOperator(err) || lastRound {
			return err
		}
		backoff.Sleep(ctx, oncePause)
	}
}

// needsOperator reports whether an error persists until an operator acts.
func needsOperator(err error) bool {
	is := func(e error) bool { return errors.Is(err, e) }
	return isPermanent(err) || slices.ContainsFunc([]error{ErrNoMirror, ErrDeletedKeys, ErrPromoted, ErrNoStandby,
		ErrUnsaved, ErrTooLate, ErrTwoWriters, errCalledOff, errReversed}, is)
}

// pass runs one round for each stream, and waits for all. Progress reports their errors.
func (s *Standby) pass(ctx context.Context) error {
	defer s.rounds.Wait()
	return s.advance(ctx, true)
}

// advance surveys the clusters, and starts the rounds that are due. With all, it does not wait after a failed round.
func (s *Standby) advance(ctx context.Context, all bool) error {
	s.update(func() { s.surveying = time.Now() })
	v, err := s.survey(ctx)
	if err != nil && s.allPromoted(ctx) {
		return ErrPromoted
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.surveying = time.Time{}
	s.failure = err
	if err != nil {
		return err
	}
	s.promoted = len(v.with(Promoted, Reversed)) > 0
	switch {
	case len(v.with(Following)) > 0, s.finishing:
	case len(v.with(Promoted)) > 0, s.promoted && len(s.followers) > 0: // a failback may have followed at once
		return ErrPromoted
	case s.promoted:
		return errReversed
	case len(v.pairs) == len(v.with(TargetOnly)) && !slices.Contains(s.Patterns, "*"):
		s.note("none", "no stream of the source matches --streams yet")
	}
	s.surveyed = v.began
	s.orphans = v.with(Orphaned)
	if v.partial {
		s.note("partial", "the source has streams that you may not see, and they are not mirrored")
	}
	for _, p := range s.orphans {
		s.note("orphan "+p.Name, "stream %s: %v", p.Name, errOrphaned)
	}
	before := s.followers
	s.followers = make(map[string]*follower)
	for _, p := range v.pairs {
		if p.Source == nil || p.Relation == Promoted || p.Relation == Reversed {
			continue
		}
		f := s.followerOf(p, before[p.Name], v.began)
		s.followers[p.Name] = f
		// A survey from before the end of the last round may lack what that round has changed.
		due := f.err == nil || all || time.Since(f.ended) > failedPause
		if !f.busy && due && !f.ended.After(v.began) {
			f.busy = true
			s.rounds.Go(func() { s.round(ctx, f, p, v) })
		}
	}
	for name, f := range before {
		if s.followers[name] != f {
			s.copied += f.mirror.Progress().Copied
		}
	}
	return nil
}

// allPromoted reports whether the streams that were followed have taken over. It does not ask the source, which may be lost.
func (s *Standby) allPromoted(ctx context.Context) bool {
	var followed []*adminv1.Stream
	s.update(func() {
		for _, f := range s.followers {
			if f.route.target != nil {
				followed = append(followed, f.route.target)
			}
		}
	})
	if len(followed) == 0 || s.finishing {
		return false
	}
	now, err := s.Target.list(ctx, s.chooses)
	promoted := func(was *adminv1.Stream) bool {
		return now.all[was.Name].GetId() == was.Id && now.all[was.Name].Mirror == nil
	}
	return err == nil && len(now.standbys()) == 0 && slices.ContainsFunc(followed, promoted)
}

var errOrphaned = errors.New("it is deleted at the source, and stays here until you delete it")

// followerOf returns f, unless one of its streams has been replaced.
func (s *Standby) followerOf(p *Pair, f *follower, surveyed time.Time) *follower {
	if f != nil {
		sameTarget := true
		if f.route.target != nil {
			sameTarget = p.Relation == Following && f.route.target.Id == p.Target.Id
		}
		same := f.route.source == p.Source.Id && sameTarget
		if same || f.busy || f.ended.After(surveyed) {
			return f
		}
	}
	m := &Mirror{
		Name:          p.Name,
		Target:        s.Target,
		TargetAddress: s.TargetAddress,
		Note:          func(text string) { s.Note("stream " + p.Name + ": " + text) },
	}
	m.Source = m.FromTidewire(s.Source)
	return &follower{mirror: m, route: route{name: p.Name, source: p.Source.Id}}
}

// round creates the standby of a stream if needed, and copies its records.
func (s *Standby) round(ctx context.Context, f *follower, p *Pair, v *survey) {
	m := f.mirror
	copied := false
	st, err := m.Source.(*tidewireSource).describe(ctx, p.Source, v.led[p.Name])
	err = cmp.Or(p.obstacle(), atSource(err))
	if err == nil {
		m.target = p.Target
		if p.Relation != Following {
			err = s.create(ctx, m, st, p.Target)
		}
	}
	if err == nil {
		s.update(func() {
			f.route.target = m.target
			f.route.partitions = min(len(st.Ranges), int(m.target.Partitions))
		})
		err = m.copyRecords(ctx, st, v.began)
		copied = err == nil
		if copied {
			err = cmp.Or(s.checkHolds(ctx, f, p), m.checkKeys(ctx))
		}
	}
	s.update(func() {
		f.busy = false
		f.ended = time.Now()
		f.err = err
		if copied {
			f.records = v.began
			f.source = st
			f.route.target = m.target
			f.route.partitions = len(st.Ranges)
		}
	})
}

// create creates the standby of a stream. It first deletes the Discarded stream old, if that is not nil, and keeps the
// settings that it has had for itself.
func (s *Standby) create(ctx context.Context, m *Mirror, st *Stream, old *adminv1.Stream) error {
	creating <- struct{}{}
	defer func() { <-creating }()
	want := standbySettings(st.Settings)
	if old != nil {
		if _, err := m.streams().DeleteStream(ctx,
			&adminv1.DeleteStreamRequest{Name: old.Name, Etag: old.Etag, RequestId: rand.Text()}); err != nil {
			return atTarget(err)
		}
		for _, setting := range streamsettings.All {
			if setting.Local {
				setting.Set(want, setting.Get(old))
			}
		}
	}
	want.Name = m.Name
	want.Partitions = uint32(len(st.Ranges))
	want.Replicas = cmp.Or(uint32(s.Replicas), want.Replicas)
	want.Restoring = true
	want.Mirror = s.mirrorOf(st.Origin, st.generation)
	made, err := m.streams().CreateStream(ctx, &adminv1.CreateStreamRequest{Stream: want, RequestId: rand.Text()})
	if status.Code(err) == codes.AlreadyExists {
		return errors.New("another process has just created the stream") // the next survey decides
	} else if err != nil {
		return atTarget(err)
	}
	m.target = made.Stream
	m.fresh = true
	return nil
}

func (s *Standby) mirrorOf(origin string, generation uint64) *adminv1.Mirror {
	return &adminv1.Mirror{Source: s.SourceAddress, Origin: origin, Standby: true, Generation: generation}
}

// copyConsumers saves the consumers of all streams, and restores them after await has returned nil. Progress has its errors.
func (s *Standby) copyConsumers(ctx context.Context, mode restoreMode, await func(saved time.Time) error) {
	var routes []route
	var followers []*follower
	s.update(func() {
		for _, f := range s.followers {
			stuck := isPermanent(f.err) && !errors.Is(f.err, ErrDropped)
			if f.route.target != nil && !stuck {
				routes = append(routes, f.route)
				followers = append(followers, f)
			}
		}
	})
	snapshot, err := s.Source.saveConsumers(ctx, routes...)
	err = atSource(err)
	if err == nil {
		err = await(snapshot.ended)
		if err == nil {
			err = s.lacksRecords(snapshot.ended)
		}
	}
	if err == nil {
		s.restorer.target = s.Target
		s.restorer.note = s.note
		err = atTarget(s.restorer.restore(ctx, snapshot, mode))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	var errs map[string]error
	if err == nil {
		errs, s.consumers = snapshot.outcome()
	}
	for i, f := range followers {
		f.consumersErr = cmp.Or(err, errs[f.route.name])
		if f.consumersErr != nil {
			continue
		}
		hasAllRecords := f.records.After(snapshot.ended) && routes[i].partitions == f.route.partitions
		if hasAllRecords && !errors.Is(f.err, ErrDropped) {
			if f.complete.IsZero() {
				s.reporter.hurry()
			}
			f.consumers = snapshot.began
			f.complete = f.source.asOf(snapshot.began)
		}
	}
}

// lacksRecords returns an error while the target may lack a record that the source had at a time. An acked job may have
// left its result in any stream, so all count, except those that wait for an operator.
func (s *Standby) lacksRecords(at time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.surveyed.Before(at) {
		return cmp.Or(s.failure, errors.New("the consumers wait for the list of streams"))
	}
	for _, name := range slices.Sorted(maps.Keys(s.followers)) {
		if f := s.followers[name]; f.records.Before(at) && !needsOperator(f.err) {
			return fmt.Errorf("the consumers wait for the records of stream %s", name)
		}
	}
	return nil
}

// lacksConsumers returns an error if a stream was left out of the copy of the consumers that began after a time. It may be
// new, or have had an error until now.
func (s *Standby) lacksConsumers(since time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, f := range s.followers {
		if f.consumers.Before(since) {
			return fmt.Errorf("stream %s does not have its consumers yet", name)
		}
	}
	return nil
}

// awaitRecords waits until lacksRecords returns nil. If that takes long, the reports say why.
func (s *Standby) awaitRecords(ctx context.Context, at time.Time, poll time.Duration) error {
	for err := s.lacksRecords(at); err != nil && ctx.Err() == nil; err = s.lacksRecords(at) {
		backoff.Sleep(ctx, poll/2)
		if time.Since(at) > reportEvery {
			s.update(func() {
				for _, f := range s.followers {
					f.consumersErr = err
				}
			})
		}
	}
	return ctx.Err()
}

// surveyErrorLocked returns the error of the last survey, or an error if the current one hangs. A survey can take
// long to fail, because its calls try several nodes.
func (s *Standby) surveyErrorLocked() error {
	if waits := time.Since(s.surveying); s.failure == nil && !s.surveying.IsZero() && waits > reportEvery {
		return fmt.Errorf("the source or the target has not answered for %s", prose.Roughly(waits))
	}
	return s.failure
}

// Streams returns the progress of each stream of the source.
func (s *Standby) Streams() map[string]Progress {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make(map[string]Progress, len(s.followers))
	for name, f := range s.followers {
		p := f.mirror.Progress()
		p.Complete = f.complete
		p.Err = cmp.Or(s.surveyErrorLocked(), f.err, f.consumersErr, s.denied)
		all[name] = p
	}
	return all
}

// Progress sums up all streams. Its times are those of the oldest one, and its error is that of the first one.
func (s *Standby) Progress() (sum Progress) {
	all := s.Streams()
	s.update(func() {
		sum = Progress{
			Known:     !s.surveyed.IsZero(),
			Copied:    s.copied,
			AsOf:      s.surveyed,
			Complete:  s.surveyed,
			Consumers: s.consumers,
			Err:       cmp.Or(s.surveyErrorLocked(), s.denied),
		}
	})
	earlier := func(a, b time.Time) time.Time { return slices.MinFunc([]time.Time{a, b}, time.Time.Compare) }
	for _, name := range slices.Sorted(maps.Keys(all)) {
		p := all[name]
		sum.Copied += p.Copied
		sum.Behind += p.Behind
		sum.AsOf = earlier(sum.AsOf, p.AsOf)
		sum.Complete = earlier(sum.Complete, p.Complete)
		if p.Err == nil {
			continue
		}
		worse := needsOperator(p.Err) && !needsOperator(sum.Err)
		if sum.Err == nil || worse {
			sum.Err = fmt.Errorf("stream %s: %w", name, p.Err)
		}
	}
	return sum
}

func (s *Standby) startReports(ctx context.Context) (stop func()) {
	s.reporter, stop = startReports(ctx, func(ctx context.Context) {
		var reports []*adminv1.MirrorReport
		all := s.Streams()
		s.update(func() {
			for name, f := range s.followers {
				if p := all[name]; f.route.target != nil || p.Err != nil {
					reports = append(reports, reportOf(name, f.route.target.GetId(), p.Complete, p.Err))
				}
			}
			for _, p := range s.orphans {
				reports = append(reports, reportOf(p.Name, p.Target.Id, s.surveyed, errOrphaned))
			}
		})
		s.Target.report(ctx, reports...)
	})
	return stop
}
