package peer

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/raft"
)

// Detector is the failure detector. If the link to a node is lost, or the node hangs (Monitor), it makes that node's
// groups elect new leaders long before Raft's timers would. One node alone may be wrong, as only its own link may be
// broken. So a replica stands for election only after a majority of its group's voters have lost the leader.
type Detector struct {
	peers  *Peers
	ctx    context.Context
	end    context.CancelFunc
	checks sync.WaitGroup

	mu   sync.Mutex
	down map[raft.ServerID]time.Time // since when a server has no link; absent: it has one, or never had one
	gone map[raft.ServerID]bool      // no process listens at its address
}

const (
	// downAfter is how long a lost link may take to come back before the other node counts as gone. If its host says
	// that nothing listens there, it counts as gone at once.
	downAfter = 300 * time.Millisecond
	// agreeTime is how long the other nodes may take to notice the same and to say so.
	agreeTime = 300 * time.Millisecond
	// agreeRounds is how many times a node asks them. Together, the rounds take about a second.
	agreeRounds = 3
	// campaignEvery is how long a voter waits for the one before it to be elected.
	campaignEvery = 150 * time.Millisecond
)

func newDetector(ps *Peers) *Detector {
	d := &Detector{peers: ps, down: make(map[raft.ServerID]time.Time), gone: make(map[raft.ServerID]bool)}
	d.ctx, d.end = context.WithCancel(context.Background())
	return d
}

func (d *Detector) stop() {
	d.mu.Lock()
	d.end() // under the lock, so that linkChanged starts nothing after this
	d.mu.Unlock()
	d.checks.Wait()
}

// linkChanged notes that a link is up or down, and starts a check of a server that is lost. It does not block.
func (d *Detector) linkChanged(l raft.Link) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if l.Up {
		delete(d.down, l.To)
		delete(d.gone, l.To)
		if d.ctx.Err() == nil {
			d.checks.Go(func() { d.announceReturn(l.To) })
		}
		return
	}
	since, wasDown := d.down[l.To]
	if !wasDown {
		// Keep the time of the first loss. Further reports about the same outage must not restart downAfter.
		since = time.Now()
		d.down[l.To] = since
	}
	// A server that refuses connections needs no further check for each redial. A server that this node has never heard
	// from needs none at all.
	alreadyGone := l.Refused && d.gone[l.To]
	neverConnected := l.Heard.IsZero()
	if alreadyGone || neverConnected || d.ctx.Err() != nil {
		return
	}
	d.gone[l.To] = l.Refused
	d.checks.Go(func() {
		// A refused connection shows that the process is gone. After any other loss, the link gets downAfter to come
		// back.
		if l.Refused || backoff.Sleep(d.ctx, time.Until(since.Add(downAfter))) {
			d.check(l.To)
		}
	})
}

// announceReturn tells the groups that a server has a link again. If the server was restarted, it has forgotten what is
// committed.
func (d *Detector) announceReturn(server raft.ServerID) {
	select {
	case <-d.peers.CatalogOpen:
	case <-d.ctx.Done():
		return
	}
	for _, g := range d.peers.Groups.Groups() {
		g.Returned(server)
	}
}

// reportFailure starts a check of a server that hangs, or that answers no node according to gossip. It does not block.
// The detector may have checked the server before, but at a time when no majority had lost it.
func (d *Detector) reportFailure(server raft.ServerID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.ctx.Err() == nil {
		d.checks.Go(func() { d.check(server) })
	}
}

// check replaces a server as a leader if it is gone. If too few nodes agree, check asks them again. It cannot rely on
// the node that notices the loss last to start the elections, because by then the replicas on that node may have
// forgotten which server led.
func (d *Detector) check(server raft.ServerID) {
	for range agreeRounds {
		if !d.suspects(server) || d.replaceLeader(server) || !backoff.Sleep(d.ctx, campaignEvery) {
			return
		}
	}
}

// suspects reports whether this node considers another one gone.
func (d *Detector) suspects(server raft.ServerID) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	since, down := d.down[server]
	if down && (d.gone[server] || time.Since(since) >= downAfter) {
		return true
	}
	return d.peers.Monitor.Hangs(server)
}

// suspectsSoon reports whether this node considers a server gone, for another node that asks. That node may have
// noticed the loss a moment earlier, so suspectsSoon waits a little before it says no.
func (d *Detector) suspectsSoon(ctx context.Context, server raft.ServerID) bool {
	for until := time.Now().Add(agreeTime * 2 / 3); !d.suspects(server); {
		if time.Now().After(until) || ctx.Err() != nil || !backoff.Sleep(d.ctx, 5*time.Millisecond) {
			return false
		}
	}
	return true
}

// replaceLeader has the groups that a server led elect another leader. It returns false if this node could not stand
// for election in one of them.
func (d *Detector) replaceLeader(server raft.ServerID) (stoodInAll bool) {
	var led []*raft.Group
	for _, g := range d.peers.Groups.Groups() {
		if g.Leader() == server {
			led = append(led, g)
		}
	}
	if len(led) == 0 {
		return true
	}
	stoodInAll = true
	agree := d.askWhoAgrees(server)
	d.peers.Log.Warn("a node that led is gone",
		zap.String("node", string(server)), zap.Int("groups", len(led)), zap.Int("nodes_that_agree", len(agree)))
	var groupsByRank [][]*raft.Group // the groups by this node's rank among their candidates
	for _, g := range led {
		rank, stands := d.campaignRank(g, server, agree)
		if !stands {
			stoodInAll = false
			continue
		}
		for len(groupsByRank) <= rank {
			groupsByRank = append(groupsByRank, nil)
		}
		groupsByRank[rank] = append(groupsByRank[rank], g)
	}
	d.Campaign(server, groupsByRank)
	return stoodInAll
}

// Campaign makes this node's replicas stand for election. The voters of a group stand one after the other, so that they
// do not split the vote. groupsByRank[i] has the groups in which i others come before this node, and each rank begins
// campaignEvery after the one before. A replica that is in an election for another candidate waits for the next rank.
// Campaign ends when the lost server is back, as it may lead again.
func (d *Detector) Campaign(server raft.ServerID, groupsByRank [][]*raft.Group) {
	// electing has the groups that were in an election at their turn. They get another turn in each later round, so the
	// loop can outlast the ranks.
	var electing []*raft.Group
	for i := 0; i < len(groupsByRank) || len(electing) > 0; i++ {
		if i > 0 && (!backoff.Sleep(d.ctx, campaignEvery) || !d.suspects(server)) {
			return
		}
		groups := electing
		electing = nil
		if i < len(groupsByRank) {
			groups = append(groups, groupsByRank[i]...)
		}
		for _, g := range groups {
			switch stepAtTurn(g.Leader(), server, g.Electing()) {
			case stepWait:
				electing = append(electing, g)
			case stepStand:
				if err := g.Campaign(); err != nil {
					d.peers.Log.Debug("cannot stand for election", zap.Uint64("group", g.ID()), zap.Error(err))
				}
			}
		}
	}
}

// step is what a replica does when its turn comes.
type step uint8

const (
	stepNone  step = iota // it has a new leader
	stepWait              // it would depose the winner of an election
	stepStand             // it stands for election
)

// stepAtTurn decides for a replica that follows leader, after the server gone was lost.
func stepAtTurn(leader, gone raft.ServerID, electing bool) step {
	switch {
	case leader != gone && leader != "":
		return stepNone
	case electing:
		return stepWait
	}
	return stepStand
}

// campaignRank returns how many other voters of the group stand for election before this node does. agree has the
// servers that have lost the leader. stands is false if they are no majority of the voters.
func (d *Detector) campaignRank(g *raft.Group, leader raft.ServerID, agree []raft.ServerID) (rank int, stands bool) {
	var voters, candidates []raft.ServerID
	for _, m := range g.Members() {
		if m.Voter {
			voters = append(voters, m.Server)
			if m.Server != leader && slices.Contains(agree, m.Server) {
				candidates = append(candidates, m.Server)
			}
		}
	}
	if !slices.Contains(candidates, d.peers.Self) || len(candidates) < len(voters)/2+1 {
		return 0, false
	}
	// Each candidate computes this order for itself. Candidates with the same view get the same order, and so take
	// different ranks without a further message.
	slices.Sort(candidates)
	first := int(g.ID() % uint64(len(candidates))) // so that the remaining nodes share what the lost node led
	candidates = slices.Concat(candidates[first:], candidates[:first])
	unfit := d.peers.Monitor.Unfit() // healthy nodes come first
	slices.SortStableFunc(candidates, func(a, b raft.ServerID) int {
		return cmp.Compare(unfit[env.NumberIn(a)], unfit[env.NumberIn(b)])
	})
	return slices.Index(candidates, d.peers.Self), true
}

// askWhoAgrees returns the servers that have also lost the given server, including this one.
func (d *Detector) askWhoAgrees(server raft.ServerID) []raft.ServerID {
	ctx, cancel := context.WithTimeout(d.ctx, agreeTime)
	defer cancel()
	agree := []raft.ServerID{d.peers.Self}
	others := slices.DeleteFunc(d.peers.WorkingServers(), func(other raft.ServerID) bool { return other == server })
	for r := range AskEach(ctx, d.peers, others, func(ctx context.Context, to raft.ServerID) ([]byte, error) {
		return d.peers.askRaw(ctx, to, askSuspects, []byte(server))
	}) {
		if r.Err == nil && len(r.Reply) == 1 && r.Reply[0] == 1 {
			agree = append(agree, r.From)
		}
	}
	return agree
}

// answerSuspects answers askSuspects with one byte: 1 if this node has lost the server too, and otherwise 0.
func (d *Detector) answerSuspects(ctx context.Context, server []byte) ([]byte, error) {
	if d.suspectsSoon(ctx, raft.ServerID(server)) {
		return []byte{1}, nil
	}
	return []byte{0}, nil
}
