package mux

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// An idle group "rests": its leader sends no heartbeats, and instead checks at each beat that the connection to the
// follower is alive (raft/group_rest.go).

const (
	// RestBeat is how often the leader of a resting group checks the connection to a follower.
	RestBeat = 1500 * time.Millisecond
	// restPhases is the number of moments within RestBeat over which the groups' checks are spread. Waking a thread
	// costs much more than a check, so many groups share a moment. If all shared one, they would delay the busy groups.
	restPhases = 16
	// AliveFor is how long nothing may arrive on a connection before resting groups count the other node as silent.
	AliveFor = 3 * PingAfter
)

// rest asks a follower to rest, and returns nil if it cannot send the request (rpc.Transport.Rest). If late is true,
// the checks are shifted by half a beat.
func (m *Mux) rest(group uint64, to rpc.ServerID, req *rpc.RestRequest, late bool) rpc.RestCall {
	s := m.connected(to)
	msg, err := rpc.EncodeRequest(group, req, nil)
	if s == nil || err != nil {
		return nil
	}
	c, err := s.begin(msg, rpc.SendGathered)
	if err != nil {
		return nil
	}
	phase := time.Duration(group % restPhases)
	if late {
		phase += restPhases / 2
	}
	return muxRest{call: c, phase: m.began.Add(-RestBeat / restPhases * phase)}
}

// muxRest is the RestCall of a Mux.
type muxRest struct {
	call
	phase time.Time // a beat in the past
}

func (r muxRest) Alive() bool { return r.session.silence() <= AliveFor }

func (r muxRest) AwaitBeat(ctx context.Context) bool {
	timer := time.NewTimer(RestBeat - time.Since(r.phase)%RestBeat)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-r.answer:
			return false
		case <-ctx.Done():
			return false
		}
		if r.Alive() {
			return true
		}
		timer.Reset(PingAfter)
	}
}

// rest serves a rpc.RestRequest without a goroutine. It answers when the rest ends, or at once if there is none.
func (s *server) rest(ctx context.Context, f incoming, req *rpc.RestRequest) {
	answer := func() { s.answer(ctx, f, rpc.Message{}, nil, rpc.SendGathered) }
	if g := s.mux.find(f.group); g == nil || !g.BeginRest(ctx, req, answer) {
		answer()
	}
}
