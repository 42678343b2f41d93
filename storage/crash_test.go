//go:build !race

package storage_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/crashfs"
	"github.com/tidewire/tidewire/storage"
)

// The crash test runs one scenario on a file system in memory and stops it at every single step (write, sync, create, rename, remove, ...).
// It then opens the log several times, each time with a different part of the unsynced changes on disk. The log must be exactly as after
// the last operation that returned, or as after the operation that was running (for an append, also a part of it). It must also take
// appends, and they must survive the next crash.

// scenario is a sequence of operations on one log, and the states that a crash may leave.
type scenario struct {
	fs      *crashfs.FS
	cfg     storage.Config
	pool    *storage.Pool
	log     *storage.Log
	rng     *rand.Rand
	size    int  // multiplies the sizes of entries and segments
	settles bool // run settledSteps

	acked   model   // after the last operation that returned
	allowed []model // states that are allowed in addition to acked
}

var errViolation = errors.New("violation")

// pooling says where a scenario gets its segment files from, and whether it has a WAL.
type pooling int

const (
	noPool   pooling = iota
	pooled           // recycled files, for small writes
	recycled         // recycled files that keep most of their old bytes

	withWAL pooling = 4 // added to one of the others
)

func newScenario(fsys *crashfs.FS, from pooling) *scenario {
	s := &scenario{fs: fsys, rng: rand.New(rand.NewPCG(1, 2)), size: 1}
	s.cfg = storage.Config{FS: fsys, Dir: "partitions/7", Cluster: [16]byte{1, 2, 3}, Partition: 7, SegmentBytes: 8 << 10, HotBytes: 2 << 10}
	if from&withWAL != 0 {
		s.cfg.WAL, from = new(storage.WAL), from-withWAL // replaced in open, like the pool
	}
	if from != noPool {
		s.cfg.Pool = &storage.Pool{} // replaced in open; a non-nil pool makes open create one
	}
	if from == recycled {
		s.size = 8 // so that writes are large and leave most of a recycled file unchanged
		s.cfg.SegmentBytes *= 8
	}
	return s
}

func (s *scenario) open() error {
	s.cfg.FS = s.fs
	if s.cfg.Pool != nil {
		pool, err := storage.NewIdlePool(s.fs, "pool", 8*s.cfg.SegmentBytes)
		if err != nil {
			return err
		}
		s.pool, s.cfg.Pool = pool, pool
	}
	if s.cfg.WAL != nil {
		if _, err := replay(s.fs); err != nil {
			s.log = nil
			return err
		}
		s.cfg.WAL = storage.NewWAL(storage.WALConfig{FS: s.fs, FileBytes: max(s.cfg.SegmentBytes, 32<<10), Mark: markIn(s.fs)})
		if err := s.cfg.WAL.StartIdle(); err != nil {
			s.log = nil
			return err
		}
	}
	l, err := storage.Open(s.cfg)
	s.log = l
	return err
}

// do runs one operation. It changes the log from the acknowledged state to next, perhaps through the states in through.
func (s *scenario) do(next model, through []model, op func() error) error {
	s.allowed = append(through, next)
	if err := op(); err != nil {
		return err
	}
	s.acked, s.allowed = next, nil
	return nil
}

func (s *scenario) append(n, size int, term storage.Term) error {
	var entries []storage.Entry
	var through []model
	for range n {
		entries = append(entries, makeEntry(s.rng, s.acked.last()+storage.Index(len(entries))+1, term, 1+s.rng.IntN(size*max(s.size, 1))))
		through = append(through, s.acked.append(entries))
	}
	return s.do(s.acked.append(entries), through, func() error { return s.log.Append(entries, s.acked.last()) })
}

// snapshotAt returns a snapshot after entry i, with random data.
func (s *scenario) snapshotAt(i storage.Index) storage.Snapshot {
	return storage.Snapshot{Index: i, Term: s.acked.termOf(i), Offset: s.acked.endOf(i), Data: fmt.Appendf(nil, "state at %d: %x", i, s.rng.Uint64())}
}

func (s *scenario) save(i storage.Index) error {
	snap := s.snapshotAt(i)
	return s.do(s.acked.save(snap), nil, func() error { return s.log.SaveSnapshot(snap) })
}

func (s *scenario) trim(to storage.Offset) error {
	return s.do(s.acked.trim(to), nil, func() error { return s.log.Trim(to) })
}

func (s *scenario) truncate(from storage.Index) error {
	return s.do(s.acked.truncate(from), nil, func() error { return s.log.TruncateSuffix(from) })
}

func (s *scenario) reset(snap storage.Snapshot) error {
	return s.do(s.acked.reset(snap), nil, func() error { return s.log.Reset(snap) })
}

func (s *scenario) settle(i storage.Index) error {
	return s.do(s.acked.settle(i), nil, func() error { return s.log.Settle(i) })
}

func (s *scenario) rewrite(segments []storage.SettledSegment) error {
	if len(segments) == 0 {
		return errors.New("there is no settled segment")
	}
	return s.do(s.acked.rewrite(segments), nil, func() error {
		return s.log.Rewrite(segments, storage.Rewriting{Entry: func(e storage.Entry, keep func(storage.Entry) error) error {
			for _, part := range left(e) {
				if err := keep(part); err != nil {
					return err
				}
			}
			return nil
		}})
	})
}

// importRecords brings the log up to a peer's snapshot. The peer has the same entries up to after.
func (s *scenario) importRecords(after storage.Index) error {
	cut := s.acked.truncate(after + 1)
	peer := cut
	var entries []storage.Entry
	for n := range 7 {
		entries = append(entries, makeEntry(s.rng, after+storage.Index(n)+1, cut.lastTerm()+2, 1500*max(s.size, 1)))
	}
	peer = peer.append(entries)
	peer = peer.save(storage.Snapshot{Index: after + 7, Term: peer.lastTerm(), Offset: peer.end(), Data: []byte("a peer's state")}).settle(after + 7)
	return s.do(peer, []model{cut}, func() error {
		im, err := s.log.Import(after, 0)
		if err != nil {
			return err
		}
		for _, e := range peer.settled {
			if e.Records == 0 || e.Base < im.From() {
				continue
			}
			if err := im.Add(e); err != nil {
				return err
			}
		}
		return im.Commit(peer.snapshots[0])
	})
}

func (s *scenario) reopen() error {
	if err := s.do(s.acked, nil, s.log.Close); err != nil {
		return err
	}
	return s.open()
}

func (s *scenario) work() error {
	if s.pool != nil {
		s.pool.Work()
	}
	if s.cfg.WAL != nil {
		return s.cfg.WAL.FreeOlder()
	}
	return nil
}

// steps returns the operations of the scenario, in an order that covers the important transitions.
func (s *scenario) steps() []func() error {
	return []func() error{
		s.open,
		func() error { return s.append(1, 100, 1) },
		func() error { return s.append(3, 900, 1) },
		func() error { return s.append(2, 2000, 1) },
		func() error { return s.save(s.acked.last()) },
		func() error { return s.append(6, 2500, 2) }, // rolls within one append
		s.work,
		func() error { return s.append(1, 20000, 2) }, // larger than a segment
		func() error { return s.append(4, 600, 2) },
		func() error { return s.truncate(s.acked.last() - 1) }, // within the active segment
		func() error { return s.append(2, 300, 3) },
		func() error { return s.truncate(s.acked.last() - 4) }, // across segments
		func() error { return s.append(5, 1500, 4) },
		func() error { return s.save(s.acked.last() - 2) },
		func() error { return s.save(s.acked.last() - 2) }, // replaces the previous snapshot
		s.reopen,
		func() error { return s.append(3, 2500, 4) },
		func() error { return s.trim(s.acked.snapshots[1].Offset + 1) }, // recycles segments
		s.work,
		func() error { return s.append(4, 3000, 5) }, // into recycled files
		func() error { return s.do(s.acked, nil, s.log.Roll) },
		func() error { return s.append(2, 700, 5) },
		func() error { return s.save(s.acked.last()) },
		func() error { return s.trim(s.acked.end()) },
		func() error { return s.append(2, 700, 5) },
		func() error {
			return s.reset(storage.Snapshot{Index: s.acked.last() + 100, Term: 7, Offset: s.acked.end() + 1000, Data: []byte("from a peer")})
		},
		s.work,
		func() error { return s.append(4, 2500, 8) },
		s.reopen,
		func() error { return s.append(2, 500, 8) },
		func() error { return s.truncate(s.acked.head.Index + 1) }, // removes every entry
		func() error { return s.append(2, 500, 9) },
		func() error { return s.do(s.acked, nil, s.log.Close) },
	}
}

// settledSteps returns a scenario of a log with settled records.
func (s *scenario) settledSteps() []func() error {
	return []func() error{
		s.open,
		func() error { return s.append(8, 2500, 1) },
		func() error { return s.save(s.acked.last()) },
		func() error { return s.append(5, 2500, 1) },
		func() error { return s.settle(s.acked.last()) },
		func() error { return s.rewrite(s.log.Settled()[:1]) },
		func() error { return s.append(6, 2500, 2) },
		func() error { return s.save(s.acked.last() - 1) },
		func() error { return s.settle(s.acked.last()) },
		func() error { return s.rewrite(s.log.Settled()) },
		s.reopen,
		func() error { return s.append(6, 900, 2) },
		func() error { return s.importRecords(s.acked.last() - 2) },
		func() error { return s.append(4, 2500, 9) },
		func() error { return s.trim(s.acked.head.Offset / 2) },
		func() error { return s.rewrite(s.log.Settled()) },
		func() error { return s.truncate(s.acked.head.Index + 1) },
		func() error { return s.append(2, 500, 9) },
		func() error { return s.do(s.acked, nil, s.log.Close) },
	}
}

// run runs the scenario until it ends (ended is true) or the file system stops.
func (s *scenario) run() (ended bool, err error) {
	steps := s.steps()
	if s.settles {
		steps = s.settledSteps()
	}
	for i, step := range steps {
		if err := step(); err != nil {
			if errors.Is(err, crashfs.ErrStopped) {
				return false, nil
			}
			return false, fmt.Errorf("operation %d: %w", i, err)
		}
	}
	return true, nil
}

// check opens the log in image, compares it with the allowed states and returns the one it found. Then it appends, discards everything that
// is not durable, and compares again.
func (s *scenario) check(image *crashfs.FS) (model, error) {
	after := &scenario{fs: image, cfg: s.cfg, size: s.size, rng: rand.New(rand.NewPCG(3, 4))}
	if err := after.open(); err != nil {
		return model{}, fmt.Errorf("%w: open: %v", errViolation, err)
	}
	if d := after.log.Recovered().Damaged; len(d) > 0 {
		return model{}, fmt.Errorf("%w: recovery reports a crash as damage: %v", errViolation, d[0])
	}
	state, err := s.match(after.log)
	if err != nil {
		return model{}, err
	}
	after.acked = state
	term := max(state.lastTerm(), 9)
	for _, op := range []func() error{
		func() error { return after.append(2, 400, term) },
		func() error { return after.append(3, 2500, term) },
	} {
		if err := op(); err != nil {
			return model{}, fmt.Errorf("%w: append after recovery: %v", errViolation, err)
		}
	}
	again := &scenario{fs: image.Image(0), cfg: s.cfg, acked: after.acked}
	if err := again.open(); err != nil {
		return model{}, fmt.Errorf("%w: second open: %v", errViolation, err)
	}
	if err := compare(again.log, after.acked); err != nil {
		return model{}, fmt.Errorf("%w: after the second crash: %v", errViolation, err)
	}
	return state, nil
}

// checker returns a function that calls check, once for each different image.
func (s *scenario) checker() func(image *crashfs.FS) error {
	var checked crashfs.Images
	return func(image *crashfs.FS) error {
		if !checked.Add(image) {
			return nil
		}
		_, err := s.check(image)
		return err
	}
}

// match returns the allowed state that l is in.
func (s *scenario) match(l *storage.Log) (model, error) {
	first := compare(l, s.acked)
	if first == nil {
		return s.acked, nil
	}
	for _, m := range s.allowed {
		if compare(l, m) == nil {
			return m, nil
		}
	}
	return model{}, fmt.Errorf("%w: %v (nor is the log in one of %d other allowed states)", errViolation, first, len(s.allowed))
}

// crash runs the scenario up to step stop and checks the result for each seed. ended is true if the scenario ended before that step.
func crash(prepare func(*crashfs.FS), from pooling, stop int, seeds uint64, report func(error)) (ended bool) {
	fsys := crashfs.New()
	prepare(fsys)
	fsys.StopAt = stop
	return newScenario(fsys, from).crash(stop, seeds, report)
}

func (s *scenario) crash(stop int, seeds uint64, report func(error)) (ended bool) {
	fsys := s.fs
	ended, err := s.run()
	if err != nil {
		report(fmt.Errorf("stop at step %d: %w", stop, err))
		return true
	}
	check := s.checker()
	for seed := range seeds {
		image := fsys.Image(seed)
		if err := check(image.Image(0)); err != nil {
			report(fmt.Errorf("stop at step %d, seed %d: %w", stop, seed, err))
		}
		if seed > 1 { // also crash during recovery
			image.StopAt = 1 + int(seed)*7%11
			twice := &scenario{fs: image, cfg: s.cfg}
			_ = twice.open()
			if err := check(image.Image(seed + 100)); err != nil {
				report(fmt.Errorf("stop at step %d, seed %d, then at %d of recovery: %w", stop, seed, image.StopAt, err))
			}
		}
	}
	// Now the process dies, the next process finds all written data, and only
	// then the power fails. What the second process has read must still be there.
	fsys.Revive()
	survivor := &scenario{fs: fsys, cfg: s.cfg}
	if err := survivor.open(); err != nil {
		report(fmt.Errorf("stop at step %d: open after a kill: %w", stop, err))
		return ended
	}
	state, err := s.match(survivor.log)
	if err != nil {
		report(fmt.Errorf("stop at step %d, kill: %w", stop, err))
		return ended
	}
	restarted := &scenario{cfg: s.cfg, acked: state}
	check = restarted.checker()
	for seed := range uint64(3) {
		if err := check(fsys.Image(seed)); err != nil {
			report(fmt.Errorf("stop at step %d, kill, then power cut with seed %d: %w", stop, seed, err))
		}
	}
	return ended
}

func TestCrashSettled(t *testing.T) {
	for name, from := range map[string]pooling{"no pool": noPool, "recycled segments": recycled, "WAL": pooled + withWAL} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			failures := 0
			report := func(err error) {
				t.Error(err)
				if failures++; failures == 10 {
					t.FailNow()
				}
			}
			for stop := 1; ; stop++ {
				fsys := crashfs.New()
				fsys.StopAt = stop
				s := newScenario(fsys, from)
				s.settles = true
				if s.crash(stop, 8, report) {
					t.Logf("%d steps", stop)
					return
				}
			}
		})
	}
}

// TestCrashFindsMissingSyncs proves that TestCrash can fail: it must fail if Sync or SyncDir does nothing.
func TestCrashFindsMissingSyncs(t *testing.T) {
	for name, lie := range map[string]func(*crashfs.FS){
		"sync":    func(f *crashfs.FS) { f.SyncLies = true },
		"syncdir": func(f *crashfs.FS) { f.SyncDirLies = true },
	} {
		for _, from := range []pooling{noPool, recycled, withWAL} {
			t.Run(fmt.Sprintf("%s, pool %d", name, from), func(t *testing.T) {
				violations := 0
				for stop := 1; !crash(lie, from, stop, 3, func(error) { violations++ }); stop += 5 {
				}
				if violations == 0 {
					t.Fatal("no violation was found")
				}
				t.Logf("%d violations", violations)
			})
		}
	}
}

// TestCrashRemove stops Remove at every step. The log must then be unchanged, removed, or gone, but nothing in between.
func TestCrashRemove(t *testing.T) {
	for stop := 1; ; stop++ {
		fsys := crashfs.New()
		s := newScenario(fsys, pooled+withWAL)
		for _, op := range []func() error{s.open, func() error { return s.append(4, 3000, 1) }, func() error { return s.save(2) }} {
			if err := op(); err != nil {
				t.Fatal(err)
			}
		}
		fsys.StopAt = fsys.Steps() + stop
		removed := s.log.Remove()
		for seed := range uint64(12) {
			again := &scenario{fs: fsys.Image(seed), cfg: s.cfg}
			err := again.open()
			switch {
			case errors.Is(err, storage.ErrRemoved):
				if names, err := again.fs.List(s.cfg.Dir); err == nil {
					t.Errorf("stop at %d, seed %d: removed, but %v are left", stop, seed, names)
				}
			case err != nil:
				t.Errorf("stop at %d, seed %d: %v", stop, seed, err)
			case again.log.Recovered().Created:
			case removed == nil:
				t.Errorf("stop at %d, seed %d: the log is back", stop, seed)
			default:
				if err := compare(again.log, s.acked); err != nil {
					t.Errorf("stop at %d, seed %d: %v", stop, seed, err)
				}
			}
		}
		if removed == nil {
			return
		}
	}
}
