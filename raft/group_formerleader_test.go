package raft

import (
	"context"
	"io"
	"testing"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

func TestOnlyAnIntactFormerLeaderVouches(t *testing.T) {
	for name, change := range map[string]func(*testing.T, *Group, rpc.Position){
		"restarted": func(_ *testing.T, g *Group, _ rpc.Position) { g.restart(g.current()) },
		"truncated": func(t *testing.T, g *Group, end rpc.Position) { must(t, g.cfg.Log.TruncateSuffix(end.Index)) },
		"in doubt":  func(t *testing.T, g *Group, _ rpc.Position) { must(t, g.cfg.Stable.NoteTorn()) },
		"corrupt": func(_ *testing.T, g *Group, end rpc.Position) {
			g.damaged(&storage.CorruptError{FirstIndex: end.Index, EndIndex: end.Index + 1})
		},
	} {
		t.Run(name, func(t *testing.T) {
			trio := newTrio(t, lasting)
			leader := trio.leader()
			g, follower := leader.Group(), trio.replicas["2.1"].Group()
			must(t, leader.publish(&Pending{Producer: 7, Count: 1}, batch(7, 0, 100)).Err)
			must(t, follower.Confirm(t.Context()))
			end := endOf(g.cfg.Log)
			expect := func(who string, g *Group, term storage.Term, want storage.Index) {
				t.Helper()
				if got, err := g.serveLed(&rpc.LedRequest{Term: term}); err != nil || got.Last != want {
					t.Fatalf("%s: got %v, %v, want %d", who, got, err, want)
				}
			}
			expect("still leading", g, end.Term, 0)
			expect("a follower", follower, end.Term, 0)
			trio.net.isolate(leader.id(), true)
			_, err := g.Deliver(&hraft.AppendEntriesRequest{RPCHeader: header("3.1"), Term: uint64(end.Term) + 1})
			must(t, err)
			expect("stepped down", g, end.Term, end.Index)
			expect("an earlier term", g, end.Term-1, 0)
			expect("a later term", g, end.Term+1, 0)
			change(t, g, end)
			expect(name, g, end.Term, 0)
			g.halt(g.current()) // no snapshot fits the truncated log
		})
	}
}

// formerLeader is server 1.1, whose log ends at entry 5 of term 1. The third server is down.
type formerLeader struct {
	NoPeers
	led rpc.LedResponse
	err error
}

func (p formerLeader) Call(ctx context.Context, group uint64, to ServerID, request, response any, body io.Reader) error {
	if to == "1.1" {
		switch r := response.(type) {
		case *rpc.SurveyResponse:
			r.End = rpc.Position{Term: 1, Index: 5}
			return nil
		case *rpc.LedResponse:
			*r = p.led
			return p.err
		}
	}
	return p.NoPeers.Call(ctx, group, to, request, response, body)
}

func TestVotesAfterAskingTheFormerLeader(t *testing.T) {
	vouches := formerLeader{led: rpc.LedResponse{Last: 5}}
	for name, tc := range map[string]struct {
		peers          formerLeader
		missing        rpc.Position
		joining, votes bool
	}{
		"it vouches":           {vouches, rpc.Position{Term: 1, Index: rpc.UnknownIndex}, false, true},
		"it cannot vouch":      {formerLeader{}, rpc.Position{Term: 1, Index: rpc.UnknownIndex}, false, false},
		"it refuses":           {formerLeader{err: ErrRefused}, rpc.Position{Term: 1, Index: rpc.UnknownIndex}, false, false},
		"torn in another term": {vouches, rpc.Position{Term: 2, Index: rpc.UnknownIndex}, false, false},
		"a known end":          {vouches, rpc.Position{Term: 1, Index: 6}, false, false},
		"a new replica":        {vouches, rpc.Position{Term: 1, Index: rpc.UnknownIndex}, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			n.open()
			n.followerPartition(t).Close()
			p := n.partition(func(c *PartitionConfig) {
				c.Server, c.Join, c.Peers, c.Joining = "2.1", true, tc.peers, func() bool { return tc.joining }
			})
			defer p.Close()
			g := p.Group()
			must(t, g.cfg.Stable.RecordMissing(tc.missing))
			g.compareEnds(g.current())
			if err := g.checkCandidateLog(rpc.Position{Term: 1, Index: 5}); (err == nil) != tc.votes {
				t.Errorf("a vote for the former leader: %v", err)
			}
			wantErr(t, g.checkCandidateLog(rpc.Position{Term: 1, Index: 4}), ErrRefused)
			wantErr(t, g.mayCampaign(), ErrRefused)
		})
	}
}
