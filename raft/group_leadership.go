package raft

import (
	"errors"
	"time"

	hraft "github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// barrierResult tells the leadership goroutine how the barrier ended that belongs to a gain of leadership.
type barrierResult struct {
	gain  uint64 // which gain it belongs to
	index uint64
	err   error
}

// barrier waits for the barrier of a new leadership.
type barrier struct {
	run  *run
	gain uint64
}

func (b *barrier) resolved(f hraft.Future, err error) {
	res := barrierResult{gain: b.gain, err: err}
	if i, ok := f.(hraft.IndexFuture); ok && err == nil {
		res.index = i.Index()
	}
	select {
	case b.run.barriers <- res:
	case <-b.run.stop:
	}
}

// barrierRetry is how long to wait if a leadership transfer keeps raft from accepting the barrier.
const barrierRetry = 10 * time.Millisecond

// followLeadership handles raft's gains and losses of leadership. The group leads only after its barrier is applied.
// Before that, the state machine may lack entries of earlier terms, and a batch that is sent again could look like a
// new one.
func (g *Group) followLeadership(r *run) {
	var (
		term  storage.Term     // the term in which the last gain was noticed
		gain  uint64           // counts raft's notifications, so that the result of an outdated barrier is ignored
		led   bool             // GroupConfig.Leadership was last called with true
		retry <-chan time.Time // fires when a refused barrier must be submitted again
	)
	submitBarrier := func() {
		if err := g.submitBarrier(&barrier{run: r, gain: gain}); err != nil {
			g.logger.Debug("no barrier", zap.Error(err))
		}
	}
	stopLeading := func() {
		retry = nil
		if !led {
			return
		}
		led = false
		g.setLeading(false, rpc.Position{})
		g.cfg.Leadership(false, term)
	}
	defer stopLeading()
	for {
		select {
		case leader := <-r.notify:
			// Every notification ends the previous leadership, and makes a barrier in flight outdated.
			gain++
			stopLeading()
			if leader {
				r.electionEnded()
				term = storage.Term(r.raft.CurrentTerm())
				g.reportedDamage.Store(0)
				submitBarrier()
			} else {
				r.trans.followers.leadershipLost(uint64(term))
			}
		case res := <-r.barriers:
			switch {
			case res.gain != gain: // the barrier of an earlier leadership
			case errors.Is(res.err, hraft.ErrLeadershipTransferInProgress):
				retry = time.After(barrierRetry)
			case res.err != nil || g.Failed() != nil: // this gain of leadership does not take effect
			case g.termAt(res.index) == term:
				// The barrier is applied, and its entry proves that term is the term of this leadership.
				led = true
				g.gaining.Lock()
				// Call Leadership before setLeading, because a caller that waits for Leading may publish at once.
				g.cfg.Leadership(true, term)
				g.setLeading(true, rpc.Position{Term: term, Index: storage.Index(res.index)})
				g.gaining.Unlock()
			}
		case <-retry:
			retry = nil
			submitBarrier()
		case <-r.stop:
			return
		}
	}
}

// termAt returns the term of an entry, or 0 if the log no longer has it.
func (g *Group) termAt(index uint64) storage.Term {
	h, err := g.cfg.Log.Header(storage.Index(index))
	if err != nil {
		return 0
	}
	return h.Term
}

// setLeading sets what IsLeader and Leading report. from is the barrier with which the leadership began.
func (g *Group) setLeading(leads bool, from rpc.Position) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.leads = leads
	g.ledFrom = from
	g.leadsChangedAt = time.Now()
	if leads {
		close(g.leading)
	} else {
		g.leading = make(chan struct{})
	}
}
