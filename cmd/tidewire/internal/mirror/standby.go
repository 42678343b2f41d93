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

// Standby keeps a standby stream at the target for each chosen stream of a source cluster. Set the exported fields
// first. Only Progress and Streams may be called concurrently with another method.
//
// Run has these loops:
//
//   - The main loop takes a survey: it lists the streams of both clusters, and pairs them by name. Then it starts a
//     round for each stream that has none running. A round copies the records that the source had at the survey.
//   - One loop copies the consumers, always after the records that they have acked.
//   - One copies ACLs, quotas and revocations, if Access is set.
//   - One reports the progress to the target.
//
// Like a Mirror, a Standby stores nothing itself, so it can be killed at any time.
type Standby struct {
	Source, Target Cluster
	// SourceAddress and TargetAddress are how people and the errors of clients name the clusters.
	SourceAddress, TargetAddress string
	Patterns                     []string // of the names of streams; see CheckPatterns
	Replicas                     int      // of new streams; 0: the target decides
	Access                       bool     // also copy ACLs, quotas and revocations
	Note                         func(string)

	cannotReadAll atomic.Bool // the user may not read all subjects of the source
	restorer      restorer
	reporter      reporter
	rounds        sync.WaitGroup
	notes         notes
	// inMove is set during a planned move. Promoted streams then do not end the Standby: an interrupted move may have
	// promoted only some, and the others must still be copied, also those that the target lacks.
	inMove        bool
	readOnlySince atomic.Pointer[time.Time] // when a move began to make the source read-only

	mu            sync.Mutex           // guards the fields below, and those of each follower
	followers     map[string]*follower // by stream name
	orphans       []*Pair              // standby streams whose source was deleted
	lastSurvey    time.Time            // when the last successful survey began
	runningSurvey time.Time            // when the current one began; zero if none runs
	somePromoted  bool                 // the last survey has found streams that were promoted
	surveyErr     error                // of the last survey
	accessErr     error                // of the last copy of ACLs, quotas and revocations
	consumerCount int                  // in the last copy of the consumers
	copiedByEnded uint64               // the records that followers have copied before they were dropped
}

// follower tracks the copying of one stream of the source.
type follower struct {
	mirror     *Mirror
	route      route     // route.target is nil until there is a standby stream
	busy       bool      // a round is running
	roundEnded time.Time // when the last round ended
	err        error     // of the last round
	source     *Stream   // as the last successful round saw it

	recordsAsOf   time.Time // the target has all records that the source had at this time
	consumersAsOf time.Time // the target has the consumers as the source had them at this time
	consumersErr  error     // of the last copy of the consumers
	// completeAsOf is the time that reports show. It equals consumersAsOf, but is older if the source is a mirror that
	// lags behind its own source.
	completeAsOf time.Time

	// The time and the result of the last checkHolds. Only the running round uses them, without the lock.
	holdsChecked time.Time
	holdsErr     error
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

// ErrPromoted ends a Standby whose streams were promoted at the target.
var ErrPromoted = errors.New("the streams were promoted at the target")

// createSlots limits how many streams the process creates at a time.
var createSlots = make(chan struct{}, createsAtOnce)

func (s *Standby) note(key, format string, args ...any) { s.notes.once(s.Note, key, format, args...) }

// update calls change while it holds s.mu.
func (s *Standby) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
}

// Run copies until ctx ends, and calls afterSurvey after each survey. It also returns ErrPromoted, errReversed, or a
// permanent error that persists.
func (s *Standby) Run(ctx context.Context, pause time.Duration, afterSurvey func()) error {
	ctx, cancel := context.WithCancel(ctx)
	defer s.startReports(ctx)()
	var loops sync.WaitGroup
	defer s.rounds.Wait()
	defer loops.Wait()
	defer cancel()
	awaitRecords := func(t time.Time) error { return s.awaitRecords(ctx, t, pause) }
	consumerLoop := func() { repeat(ctx, consumerPause, func() { s.copyConsumers(ctx, sendChanged, awaitRecords) }) }
	accessLoop := func() { repeat(ctx, accessPause, func() { s.copyAccess(ctx) }) }
	loops.Go(consumerLoop)
	startAccess := sync.OnceFunc(func() { loops.Go(accessLoop) }) // called after the first successful survey
	for failures := 0; ctx.Err() == nil; {
		began := time.Now()
		const retryAtOnce = false
		err := s.advance(ctx, retryAtOnce)
		// Only permanent errors in a row count. A success or a temporary error resets the count.
		failures++
		if !isPermanent(err) {
			failures = 0
		}
		if errors.Is(err, ErrPromoted) || errors.Is(err, errReversed) || failures == maxPermanentFailures {
			return err
		}
		afterSurvey()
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
	return s.catchUp(ctx, sendAll)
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
		return cmp.Or(s.Progress().Err, s.checkConsumersCopied(began))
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
	const retryAtOnce = true
	return s.advance(ctx, retryAtOnce)
}

// advance surveys the clusters, updates the set of followers, and starts the rounds that are due. A stream whose last
// round has failed waits for failedPause, unless retryAtOnce is set.
func (s *Standby) advance(ctx context.Context, retryAtOnce bool) error {
	s.update(func() { s.runningSurvey = time.Now() })
	v, err := s.survey(ctx)
	if err != nil && s.allPromoted(ctx) {
		// The survey may have failed because the source is lost, and the target has taken over.
		return ErrPromoted
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.runningSurvey = time.Time{}
	s.surveyErr = err
	if err != nil {
		return err
	}
	s.somePromoted = len(v.with(Promoted, Reversed)) > 0
	switch {
	case len(v.with(Following)) > 0, s.inMove:
		// There are still streams to copy.
	case len(v.with(Promoted)) > 0, s.somePromoted && len(s.followers) > 0:
		// In the second case, the streams were promoted and a failback has reversed them, both since the last survey.
		return ErrPromoted
	case s.somePromoted:
		return errReversed
	case len(v.pairs) == len(v.with(TargetOnly)) && !slices.Contains(s.Patterns, "*"):
		s.note("none", "no stream of the source matches --streams yet")
	}
	s.lastSurvey = v.began
	s.orphans = v.with(Orphaned)
	if v.partial {
		s.note("partial", "the source has streams that you may not see, and they are not mirrored")
	}
	for _, p := range s.orphans {
		s.note("orphan "+p.Name, "stream %s: %v", p.Name, errOrphaned)
	}
	oldFollowers := s.followers
	s.followers = make(map[string]*follower)
	for _, p := range v.pairs {
		if p.Source == nil || p.Relation == Promoted || p.Relation == Reversed {
			continue
		}
		f := s.followerOf(p, oldFollowers[p.Name], v.began)
		s.followers[p.Name] = f
		due := f.err == nil || retryAtOnce || time.Since(f.roundEnded) > failedPause
		staleSurvey := f.roundEnded.After(v.began) // it may lack what the last round has changed
		if !f.busy && due && !staleSurvey {
			f.busy = true
			s.rounds.Go(func() { s.round(ctx, f, p, v) })
		}
	}
	for name, f := range oldFollowers {
		if s.followers[name] != f {
			s.copiedByEnded += f.mirror.Progress().Copied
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
	if len(followed) == 0 || s.inMove {
		return false
	}
	now, err := s.Target.list(ctx, s.chooses)
	promoted := func(was *adminv1.Stream) bool {
		return now.all[was.Name].GetId() == was.Id && now.all[was.Name].Mirror == nil
	}
	return err == nil && len(now.standbys()) == 0 && slices.ContainsFunc(followed, promoted)
}

var errOrphaned = errors.New("it is deleted at the source, and stays here until you delete it")

// followerOf returns the follower for a pair of streams. That is the existing follower f, unless f is nil or one of its
// streams was replaced. A follower is not replaced during a round, nor on the basis of a survey that is older than its
// last round.
func (s *Standby) followerOf(p *Pair, f *follower, surveyed time.Time) *follower {
	if f != nil {
		sameTarget := true
		if f.route.target != nil {
			sameTarget = p.Relation == Following && f.route.target.Id == p.Target.Id
		}
		same := f.route.source == p.Source.Id && sameTarget
		if same || f.busy || f.roundEnded.After(surveyed) {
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
	st, err := m.Source.(*tidewireSource).describe(ctx, p.Source, v.fromLeaders[p.Name])
	err = cmp.Or(p.obstacle(), atSource(err))
	if err == nil {
		m.targetStream = p.Target
		if p.Relation != Following {
			err = s.create(ctx, m, st, p.Target)
		}
	}
	if err == nil {
		s.update(func() {
			f.route.target = m.targetStream
			f.route.partitions = min(len(st.Ranges), int(m.targetStream.Partitions))
		})
		err = m.copyRecords(ctx, st, v.began)
		copied = err == nil
		if copied {
			err = cmp.Or(s.checkHolds(ctx, f, p), m.checkKeys(ctx))
		}
	}
	s.update(func() {
		f.busy = false
		f.roundEnded = time.Now()
		f.err = err
		if copied {
			f.recordsAsOf = v.began
			f.source = st
			f.route.target = m.targetStream
			f.route.partitions = len(st.Ranges)
		}
	})
}

// create creates the standby of a stream. If old is not nil, it is a Discarded stream with that name: create deletes it
// first, and carries over its settings that are local to the cluster.
func (s *Standby) create(ctx context.Context, m *Mirror, st *Stream, old *adminv1.Stream) error {
	createSlots <- struct{}{}
	defer func() { <-createSlots }()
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
	m.targetStream = made.Stream
	m.fresh = true
	return nil
}

// mirrorOf returns the field Mirror for a standby stream.
func (s *Standby) mirrorOf(origin string, generation uint64) *adminv1.Mirror {
	return &adminv1.Mirror{Source: s.SourceAddress, Origin: origin, Standby: true, Generation: generation}
}

// copyConsumers saves the consumers of all streams at the source, and restores them at the target. In between it calls
// await, which must wait until the target has the records up to the time of saving. Progress reports the errors.
func (s *Standby) copyConsumers(ctx context.Context, mode restoreMode, await func(saved time.Time) error) {
	var routes []route
	var followers []*follower
	s.update(func() {
		for _, f := range s.followers {
			// Leave out a stream that cannot be copied until an operator acts, unless it only lacks dropped records.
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
			err = s.checkRecordsCopied(snapshot.ended)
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
		errs, s.consumerCount = snapshot.outcome()
	}
	for i, f := range followers {
		f.consumersErr = cmp.Or(err, errs[f.route.name])
		if f.consumersErr != nil {
			continue
		}
		// The stream counts as complete only if the target has all records up to the end of the snapshot, and the
		// snapshot has covered all of its partitions.
		hasAllRecords := f.recordsAsOf.After(snapshot.ended) && routes[i].partitions == f.route.partitions
		if hasAllRecords && !errors.Is(f.err, ErrDropped) {
			if f.completeAsOf.IsZero() {
				s.reporter.hurry()
			}
			f.consumersAsOf = snapshot.began
			f.completeAsOf = f.source.asOf(snapshot.began)
		}
	}
}

// checkRecordsCopied returns an error while the target may lack a record that the source had at the given time. It
// checks all streams, because a worker may have published the result of an acked record to any of them. It skips only
// those whose error needs an operator.
func (s *Standby) checkRecordsCopied(at time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lastSurvey.Before(at) {
		return cmp.Or(s.surveyErr, errors.New("the consumers wait for the list of streams"))
	}
	for _, name := range slices.Sorted(maps.Keys(s.followers)) {
		if f := s.followers[name]; f.recordsAsOf.Before(at) && !needsOperator(f.err) {
			return fmt.Errorf("the consumers wait for the records of stream %s", name)
		}
	}
	return nil
}

// checkConsumersCopied returns an error if the consumers of a stream have not been copied since the given time. The
// stream may be new, or its rounds may have failed until now.
func (s *Standby) checkConsumersCopied(since time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, f := range s.followers {
		if f.consumersAsOf.Before(since) {
			return fmt.Errorf("stream %s does not have its consumers yet", name)
		}
	}
	return nil
}

// awaitRecords waits until checkRecordsCopied returns nil. If that takes long, the reports say why.
func (s *Standby) awaitRecords(ctx context.Context, at time.Time, poll time.Duration) error {
	for err := s.checkRecordsCopied(at); err != nil && ctx.Err() == nil; err = s.checkRecordsCopied(at) {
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
	if waits := time.Since(s.runningSurvey); s.surveyErr == nil && !s.runningSurvey.IsZero() && waits > reportEvery {
		return fmt.Errorf("the source or the target has not answered for %s", prose.Roughly(waits))
	}
	return s.surveyErr
}

// Streams returns the progress of each stream of the source.
func (s *Standby) Streams() map[string]Progress {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make(map[string]Progress, len(s.followers))
	for name, f := range s.followers {
		p := f.mirror.Progress()
		p.Complete = f.completeAsOf
		p.Err = cmp.Or(s.surveyErrorLocked(), f.err, f.consumersErr, s.accessErr)
		all[name] = p
	}
	return all
}

// Progress sums up all streams. Its times are those of the stream that lags most. Its error is the first one that needs
// an operator, or else the first one.
func (s *Standby) Progress() (sum Progress) {
	all := s.Streams()
	s.update(func() {
		sum = Progress{
			Known:     !s.lastSurvey.IsZero(),
			Copied:    s.copiedByEnded,
			AsOf:      s.lastSurvey,
			Complete:  s.lastSurvey,
			Consumers: s.consumerCount,
			Err:       cmp.Or(s.surveyErrorLocked(), s.accessErr),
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

// startReports starts the loop that reports each stream's progress to the target.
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
				reports = append(reports, reportOf(p.Name, p.Target.Id, s.lastSurvey, errOrphaned))
			}
		})
		s.Target.report(ctx, reports...)
	})
	return stop
}
