package raft

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/storage"
)

// surveyRequest asks a replica about its log, and for its entries [from, to), committed or not. It needs no leader.
type surveyRequest struct {
	from, to storage.Index
	snapshot bool // send a snapshot that covers these entries, if the replica has applied them
}

// surveyResponse answers a surveyRequest.
type surveyResponse struct {
	end       position
	after     position // the first readable entry from surveyRequest.to on, or else end
	first     storage.Index
	committed storage.Index
	applied   storage.Index

	start, settled storage.Offset // as in storage.Bounds

	leads bool // raft leads there
	doubt bool // the log may lack entries that the replica has acknowledged
	torn  bool // the reason is a torn or corrupt last write
	fresh bool // the replica is empty or still being added

	members  []Member // the newest that it can read
	snapshot []byte
	remains  storage.Remains // of the first entry, if that is corrupt

	// Entries that the replica knows to be lost everywhere come alone, and are commands without payload.
	EntriesResponse
}

// surveyHere answers a surveyRequest.
func (g *Group) surveyHere(req *surveyRequest) (*surveyResponse, error) {
	if err := g.Failed(); err != nil {
		return nil, err
	}
	r := g.current()
	a := &surveyResponse{
		leads: r != nil && r.raft.State() == hraft.Leader, // read before the end, which a leader may still move
		doubt: g.lacks(), torn: g.torn(), committed: g.committed(), applied: g.Applied(), members: g.Members(),
	}
	var err error
	if req.snapshot && a.applied+1 >= req.to {
		if a.snapshot, err = g.snapshotCovering(req.to - 1); err != nil {
			return nil, err
		}
	}
	b := g.cfg.Log.Bounds()
	a.end, a.first, a.fresh = position{b.LastTerm, b.Last}, b.First, b.Last == 0 || g.cfg.Joining()
	a.start, a.settled = b.Start, b.Settled
	after := readableFrom(g.cfg.Log, req.to)
	a.after = position{after.Term, after.Index}
	entries, err := g.entriesHere(&EntriesRequest{From: req.from, To: req.to}, b.Last)
	if err != nil {
		return nil, err
	}
	if a.EntriesResponse = *entries; len(a.Entries) == 0 && req.from >= b.First {
		a.remains = g.cfg.Log.Remains(req.from)
		for i := req.from; i < a.Next && g.logs.lost.has(i); i++ {
			e, err := g.logs.header(i)
			if err != nil {
				return nil, err
			}
			if a.Entries = appendEntry(a.Entries, e); !isLost(e) { // the first entry, from the configuration
				a.Next = i + 1
			}
		}
	}
	if g.cfg.Log.Bounds().Seals != b.Seals { // a truncation seals a segment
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

// list returns the entries of the answer. Their payload aliases it.
func (a *surveyResponse) list() (entries []storage.Entry) {
	_ = eachEntry(a.Entries, func(e storage.Entry) error { // survey.ask has checked them
		entries = append(entries, e)
		return nil
	})
	return entries
}

// survey is one round of questions to the other replicas. It does not wait twice for a server that has failed.
type survey struct {
	group   *Group
	ctx     context.Context
	servers []ServerID
	answers map[ServerID]*surveyResponse // the last one of each server
	failed  map[ServerID]bool
}

// surveyTime bounds the wait for one answer.
const surveyTime = 10 * time.Second

func (g *Group) newSurvey(ctx context.Context) *survey {
	s := &survey{group: g, ctx: ctx, answers: make(map[ServerID]*surveyResponse), failed: make(map[ServerID]bool)}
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
			s.servers, added = append(s.servers, id), true
		}
	}
	return added
}

// ask returns the answer of a server, or nil.
func (s *survey) ask(server ServerID, req surveyRequest) *surveyResponse {
	if s.failed[server] {
		return nil
	}
	ctx, cancel := s.limitWait(server)
	defer cancel()
	a := new(surveyResponse)
	err := s.group.call(ctx, server, &req, a, nil)
	if errors.Is(err, ErrRefused) {
		err = s.askOlder(ctx, server, req, a)
	}
	if err != nil || eachEntry(a.Entries, func(storage.Entry) error { return nil }) != nil {
		s.failed[server] = true
		delete(s.answers, server)
		return nil
	}
	s.answers[server] = a
	return a
}

// limitWait returns a context that ends after surveyTime, or later while the answer may be arriving on a narrow link.
func (s *survey) limitWait(server ServerID) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(s.ctx)
	go func() {
		defer cancel()
		for sleep(ctx, surveyTime) {
			if !s.group.peers.receiving(server) {
				return
			}
		}
	}()
	return ctx, cancel
}

// askOlder asks a build that knows no surveys. It sends only committed entries, and its own requests tell where its
// log ends. It counts as a replica in doubt.
func (s *survey) askOlder(ctx context.Context, server ServerID, req surveyRequest, a *surveyResponse) error {
	if req.from < req.to {
		if err := s.group.call(ctx, server, &EntriesRequest{From: req.from, To: req.to}, &a.EntriesResponse, nil); err != nil {
			return err
		}
	}
	said, heard := s.group.doubts.lastHeard(server)
	a.end, a.leads, a.doubt, a.members = said.end, said.leads, true, s.group.Members()
	switch {
	case len(a.Entries) > 0:
		a.committed = a.Next - 1
	case a.Next > req.from: // deleted or corrupt there
		a.first, a.committed = a.Next, a.Next-1
	case !heard || req.from < req.to && req.from <= said.end.index: // it may send the entries later
		return ErrRefused
	}
	return nil
}

// askAll asks each server that may have a replica, until enough returns true. Otherwise it reports whether all of
// them have answered, and notes the others for Doubt.
func (s *survey) askAll(req surveyRequest, enough func(ServerID, *surveyResponse) bool) (complete bool) {
	g := s.group
	for asked := 0; ; {
		for ; asked < len(s.servers); asked++ {
			if a := s.ask(s.servers[asked], req); a != nil && enough(s.servers[asked], a) {
				s.servers[0], s.servers[asked] = s.servers[asked], s.servers[0] // it probably has the next entries too
				return false
			}
		}
		members := s.newestMembers()
		ctx, cancel := context.WithTimeout(s.ctx, g.cfg.HeartbeatTimeout)
		holders, err := g.cfg.Holders(ctx, members)
		if cancel(); err != nil {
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

// some reports whether an answer meets a condition.
func (s *survey) some(meets func(*surveyResponse) bool) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(s.answers)), meets)
}

// newestMembers returns the configuration of the log that reaches furthest.
func (s *survey) newestMembers() []Member {
	members, end := s.group.Members(), endOf(s.group.cfg.Log)
	for _, id := range s.answered() {
		if a := s.answers[id]; len(a.members) > 0 && (end.below(a.end) || len(members) == 0) {
			members, end = a.members, a.end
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
