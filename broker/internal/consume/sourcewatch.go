package consume

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/sources"
	"github.com/tidewire/tidewire/raft"
)

// The node asks for the progress of each source once, for all partitions that it leads. These times decide only how
// long pins take memory, and never whether a record is stored.
const (
	// sourceRound is how often the node looks for sources to query, and releases pins.
	sourceRound = time.Second
	// minSourceWait is the least time between two queries of a source that stores records.
	minSourceWait = 100 * time.Millisecond
	// maxSourceWait is the longest time between two queries of a source with pins. A query wakes an idle partition.
	maxSourceWait = time.Minute
	// sourcePatience is how long results in doubt wait for an input that does not answer. Then they are refused.
	sourcePatience = 30 * time.Second
	// restoredSourceGrace is how long a source from a backup waits for its consumer, which may be restored after it.
	restoredSourceGrace = 24 * time.Hour
	// maxSourceQueries is how many queries run at once, apart from those for which batches wait.
	maxSourceQueries = 256
)

// sourceWatch has the state of WatchSources.
type sourceWatch struct {
	due chan struct{} // wakes WatchSources

	mu        sync.Mutex
	known     map[sources.Key]*watchedSource
	running   int                         // queries
	postponed bool                        // a query has to begin when a running one has ended
	releasing map[*replica.Partition]bool // a goroutine replicates its releases
}

// watchedSource is what the node remembers of its queries of one source.
type watchedSource struct {
	running      bool
	asked        time.Time
	wait         time.Duration // after asked, while the source stores no records
	failingSince time.Time
}

// sourceUse is a source in one partition.
type sourceUse struct {
	raft.Input
	part *replica.Partition
}

// SourcesDue wakes WatchSources. It does not block.
func (cs *Consumers) SourcesDue() { signal(cs.sourceWatch.due) }

// WatchSources tells the partitions that this node leads how far their sources are, until the node stops.
func (cs *Consumers) WatchSources() {
	tick := time.NewTicker(sourceRound)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-cs.sourceWatch.due:
		case <-cs.Ctx.Done():
			return
		}
		cs.querySources(cs.releaseSources())
	}
}

// releaseSources starts the releases that earlier queries allow, and returns the sources of the partitions that this
// node leads.
func (cs *Consumers) releaseSources() (uses map[sources.Key][]sourceUse) {
	heldPins := 0
	for _, part := range cs.replicas.Partitions.All() {
		if part.Gone.Load() || part.Stream().HoldsCopies() { // the consumers of copies do not run here
			continue
		}
		inputs := part.Raft.Inputs()
		for _, in := range inputs {
			if uses == nil {
				uses = make(map[sources.Key][]sourceUse)
			}
			uses[in.Key] = append(uses[in.Key], sourceUse{Input: in, part: part})
		}
		if len(inputs) > 0 && !cs.sourceHolds.keeps(part.Stream().ID, inputs, &heldPins, time.Now()) {
			cs.release(part)
		}
	}
	return uses
}

// release replicates the releases of a partition in the background, unless earlier ones are under way.
func (cs *Consumers) release(part *replica.Partition) {
	w := &cs.sourceWatch
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.releasing[part] {
		return
	}
	commands := part.Raft.Releases()
	if len(commands) == 0 {
		return
	}
	w.releasing[part] = true
	cs.Requests.Go(func() {
		_ = part.Raft.ChangeSources(commands...) // after an error the pins stay, and so cause another query
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.releasing, part)
	})
}

// querySources starts the queries that are due.
func (cs *Consumers) querySources(uses map[sources.Key][]sourceUse) {
	w := &cs.sourceWatch
	w.mu.Lock()
	defer w.mu.Unlock()
	maps.DeleteFunc(w.known, func(key sources.Key, s *watchedSource) bool { return uses[key] == nil && !s.running })
	if len(uses) == 0 {
		return
	}
	state := cs.Catalog.State()
	for _, key := range slices.SortedFunc(maps.Keys(uses), sources.Key.Compare) {
		s := w.known[key]
		if s == nil {
			s = new(watchedSource)
			w.known[key] = s
		}
		waiting := slices.ContainsFunc(uses[key], func(u sourceUse) bool { return u.Waiting })
		switch {
		case !waiting && !s.isDue(uses[key], state):
		case s.running:
			w.postponed = w.postponed || waiting
		case !waiting && w.running >= maxSourceQueries:
			w.postponed = true
		default:
			s.begin(uses[key])
			w.running++
			cs.Requests.Go(func() { cs.query(key, s, uses[key]) })
		}
	}
}

// isDue reports whether a query may release pins of the source, or forget it.
func (s *watchedSource) isDue(uses []sourceUse, state *catalog.State) bool {
	since := time.Since(s.asked)
	key := uses[0].Key
	removed := state.Stream(key.Stream) == nil || len(state.Consumers.Named(key.Consumer)) == 0
	return slices.ContainsFunc(uses, func(u sourceUse) bool {
		if u.Changed && s.failingSince.IsZero() {
			return since >= minSourceWait
		}
		return since >= s.wait && (u.Unfinished > 0 || removed)
	})
}

// begin notes the start of a query. The queries of a source that stores no records become rarer.
func (s *watchedSource) begin(uses []sourceUse) {
	s.running = true
	s.asked = time.Now()
	s.wait = min(max(2*s.wait, sourceRound/2), maxSourceWait)
	if s.failingSince.IsZero() && slices.ContainsFunc(uses, func(u sourceUse) bool { return u.Changed }) {
		s.wait = sourceRound / 2
	}
}

// query asks for the progress of a source, and gives it to the partitions.
func (cs *Consumers) query(key sources.Key, s *watchedSource, uses []sourceUse) {
	queries := make([]raft.InputQuery, len(uses))
	for i, u := range uses {
		queries[i] = u.part.Raft.QueryInput(key)
	}
	ctx, cancel := context.WithTimeout(cs.Ctx, env.RequestTimeout)
	defer cancel()
	progress, err := cs.progressOf(ctx, key)

	w := &cs.sourceWatch
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case err == nil:
		s.failingSince = time.Time{}
	case s.failingSince.IsZero():
		s.failingSince = time.Now()
		cs.Log.Debug("the input of a source does not answer", zap.Stringer("source", key), zap.Error(err))
	}
	for i, q := range queries {
		if err != nil {
			q.Fail(time.Since(s.failingSince) >= sourcePatience)
			continue
		}
		sinceRestore := cs.Config().Clock().Sub(time.UnixMilli(uses[i].Restored))
		q.Answer(progress, sinceRestore < restoredSourceGrace)
	}
	s.running = false
	w.running--
	if w.postponed {
		w.postponed = false
		cs.SourcesDue()
	}
}
