package raft

import (
	"context"
	"time"
)

const (
	// restBeat is how often the leader of a resting group checks the connection to a follower.
	restBeat = 1500 * time.Millisecond
	// restPhases is at how many moments within restBeat the groups do that. To wake a thread costs much more than the check, so many groups
	// share a moment. If all did, they would delay the busy ones.
	restPhases = 16
	// aliveFor is how long nothing may arrive on a connection before resting groups count the other node as silent.
	aliveFor = 3 * pingAfter
)

// rest implements peerTransport.
func (m *Mux) rest(group uint64, to ServerID, req *restRequest, late bool) restCall {
	s := m.connected(to)
	msg, err := encodeRequest(group, req, nil)
	if s == nil || err != nil {
		return nil
	}
	c, err := s.begin(msg, sendGathered)
	if err != nil {
		return nil
	}
	phase := time.Duration(group % restPhases)
	if late {
		phase += restPhases / 2
	}
	return muxRest{c, m.began.Add(-restBeat / restPhases * phase)}
}

// muxRest is the restCall of a Mux.
type muxRest struct {
	call
	phase time.Time // a beat in the past
}

func (r muxRest) alive() bool { return r.session.silence() <= aliveFor }

func (r muxRest) awaitBeat(ctx context.Context) bool {
	timer := time.NewTimer(restBeat - time.Since(r.phase)%restBeat)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-r.answer:
			return false
		case <-ctx.Done():
			return false
		}
		if r.alive() {
			return true
		}
		timer.Reset(pingAfter)
	}
}

// rest serves a restRequest without a goroutine. It answers when the rest ends, or at once if there is none.
func (s *server) rest(ctx context.Context, f incoming, req *restRequest) {
	answer := func() { s.answer(ctx, f, message{}, nil, sendGathered) }
	if g := s.mux.cfg.Group(f.group); g == nil || !g.beginRest(ctx, req, answer) {
		answer()
	}
}
