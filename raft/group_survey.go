package raft

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// serveSurvey answers another replica's survey: it describes this log, and sends the requested entries or snapshot.
func (g *Group) serveSurvey(req *rpc.SurveyRequest) (*rpc.SurveyResponse, error) {
	if err := g.Failed(); err != nil {
		return nil, err
	}
	r := g.current()
	a := &rpc.SurveyResponse{
		Leads:     r != nil && r.raft.State() == hraft.Leader, // read before the end, which a leader may still move
		Doubt:     g.mayLackEntries(),
		Torn:      g.lastWriteTorn(),
		Committed: g.committed(),
		Applied:   g.Applied(),
		Members:   g.Members(),
	}
	var err error
	if req.Snapshot && a.Applied+1 >= req.To {
		a.Snapshot, err = g.snapshotCovering(req.To - 1)
		if err != nil {
			return nil, err
		}
	}
	b := g.cfg.Log.Bounds()
	a.End = rpc.Position{Term: b.LastTerm, Index: b.Last}
	a.First = b.First
	a.Fresh = b.Last == 0 || g.cfg.Joining()
	a.Start = b.Start
	a.Settled = b.Settled
	after := readableFrom(g.cfg.Log, req.To)
	a.After = rpc.Position{Term: after.Term, Index: after.Index}
	entries, err := g.readEntries(req, b.Last)
	if err != nil {
		return nil, err
	}
	a.EntriesResponse = *entries
	// There is no good copy of the first requested entry. Send its corrupt bytes, which the asker may splice with other
	// copies, and placeholders for the entries that are known to be lost.
	if len(a.Entries) == 0 && req.From >= b.First {
		a.Remains = g.cfg.Log.Remains(req.From)
		for i := req.From; i < a.Next && g.logs.lost.has(i); i++ {
			e, err := g.logs.header(i)
			if err != nil {
				return nil, err
			}
			a.Entries = rpc.AppendEntry(a.Entries, e)
			// Entry 1 can be rebuilt from the configuration. The answer then covers only that entry.
			if !isLost(e) {
				a.Next = i + 1
			}
		}
	}
	// A truncation during the reads could mix two versions of the log. Every truncation seals a segment.
	if g.cfg.Log.Bounds().Seals != b.Seals {
		return nil, fmt.Errorf("raft: the log of group %d has changed during the answer", g.cfg.ID)
	}
	return a, nil
}

// snapshotCovering returns the oldest snapshot that includes an applied entry; nil if none can be taken now.
func (g *Group) snapshotCovering(i storage.Index) ([]byte, error) {
	if r := g.current(); r != nil && newestSnapshot(g.cfg.Log) < i {
		g.takeSnapshot(r)
	}
	for _, info := range g.cfg.Log.Snapshots() {
		if info.Index >= i {
			s, err := g.cfg.Log.LoadSnapshot(info.Index)
			return s.Data, err
		}
	}
	return nil, nil
}

// committed returns the last entry of the log that is known to be committed.
func (g *Group) committed() storage.Index {
	return max(g.commitIndex(), g.cfg.Log.Bounds().CommitHint)
}

// survey is one round of questions to the other replicas. It does not wait twice for a server that has failed.
type survey struct {
	group   *Group
	ctx     context.Context
	servers []ServerID
	answers map[ServerID]*rpc.SurveyResponse // the last one of each server
	failed  map[ServerID]bool
}

// surveyTime bounds the wait for one answer.
const surveyTime = 10 * time.Second

func (g *Group) newSurvey(ctx context.Context) *survey {
	s := &survey{
		group:   g,
		ctx:     ctx,
		answers: make(map[ServerID]*rpc.SurveyResponse),
		failed:  make(map[ServerID]bool),
	}
	for _, m := range g.Members() {
		s.include(m.Server)
	}
	s.include(g.doubts.heardFrom()...)
	return s
}

// include adds servers to those that are asked, and reports whether one of them is new.
func (s *survey) include(servers ...ServerID) (added bool) {
	for _, id := range servers {
		if id != s.group.cfg.Server && !slices.Contains(s.servers, id) {
			s.servers = append(s.servers, id)
			added = true
		}
	}
	return added
}

// ask returns the answer of a server, or nil.
func (s *survey) ask(server ServerID, req rpc.SurveyRequest) *rpc.SurveyResponse {
	if s.failed[server] {
		return nil
	}
	ctx, cancel := s.limitWait(server)
	defer cancel()
	a := new(rpc.SurveyResponse)
	err := s.group.call(ctx, server, &req, a, nil)
	if err != nil || rpc.EachEntry(a.Entries, func(storage.Entry) error { return nil }) != nil {
		s.failed[server] = true
		delete(s.answers, server)
		return nil
	}
	s.answers[server] = a
	return a
}

// limitWait returns a context that ends after surveyTime. It lasts longer while data arrives from the server, because
// the answer may be slow on a link with low bandwidth.
func (s *survey) limitWait(server ServerID) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(s.ctx)
	go func() {
		defer cancel()
		for backoff.Sleep(ctx, surveyTime) {
			if !s.group.cfg.Peers.Receiving(server) {
				return
			}
		}
	}()
	return ctx, cancel
}

// askAll sends req to each server that may have a replica. If enough returns true for an answer, askAll stops and
// returns false. Otherwise it reports whether all servers have answered, and stores the silent ones for Group.Doubt.
func (s *survey) askAll(req rpc.SurveyRequest, enough func(ServerID, *rpc.SurveyResponse) bool) (complete bool) {
	g := s.group
	asked := 0
	// An answer may bring a newer configuration with more servers. Repeat until no new server turns up.
	for {
		for ; asked < len(s.servers); asked++ {
			if a := s.ask(s.servers[asked], req); a != nil && enough(s.servers[asked], a) {
				// Ask this server first next time, because it probably has the next entries too.
				s.servers[0], s.servers[asked] = s.servers[asked], s.servers[0]
				return false
			}
		}
		members := s.newestMembers()
		ctx, cancel := context.WithTimeout(s.ctx, g.cfg.HeartbeatTimeout)
		holders, err := g.cfg.Holders(ctx, members)
		cancel()
		if err != nil {
			// Ask the members instead. The survey then does not count as complete, because err is set.
			holders, _ = allMembers(ctx, members)
		}
		if !s.include(holders...) {
			unheard := slices.DeleteFunc(slices.Clone(holders), func(id ServerID) bool { return !s.failed[id] })
			g.doubts.unheard.Store(&unheard)
			return err == nil && len(holders) > 0 && len(unheard) == 0
		}
	}
}

// answered returns the servers that have answered, in a fixed order.
func (s *survey) answered() []ServerID { return slices.Sorted(maps.Keys(s.answers)) }

// anyAnswer reports whether meets returns true for one of the answers.
func (s *survey) anyAnswer(meets func(*rpc.SurveyResponse) bool) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(s.answers)), meets)
}

// newestMembers returns the configuration of the log that reaches furthest.
func (s *survey) newestMembers() []Member {
	members := s.group.Members()
	end := endOf(s.group.cfg.Log)
	for _, id := range s.answered() {
		a := s.answers[id]
		better := end.Below(a.End) || len(members) == 0
		if len(a.Members) > 0 && better {
			members = a.Members
			end = a.End
		}
	}
	return members
}

// allMembers is the default of GroupConfig.Holders.
func allMembers(_ context.Context, members []Member) (servers []ServerID, _ error) {
	for _, m := range members {
		servers = append(servers, m.Server)
	}
	return servers, nil
}
