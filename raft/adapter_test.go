package raft

import (
	"context"
	"errors"
	"io"
	"testing"
)

// plainPeers has only the methods of Peers, as a program may have written them before ContextPeers existed.
type plainPeers struct{ Peers }

func TestPeersWithoutContexts(t *testing.T) {
	g := newTrio(t, func(id ServerID, c *PartitionConfig) {
		lasting(id, c)
		c.Peers = plainPeers{c.Peers}
	})
	if pend := g.leader().publish(&Pending{Producer: 7, Count: 1}, batch(7, 0, 100)); pend.Err != nil || pend.Quorum != 2 {
		t.Fatalf("%+v", pend)
	}
}

// forwardTrap embeds a Mux, and intercepts its calls.
type forwardTrap struct{ *Mux }

func (p forwardTrap) CallContext(ctx context.Context, group uint64, to ServerID, request, response any, body io.Reader) error {
	if _, ok := request.(*ForwardRequest); ok {
		return errLost
	}
	return p.Mux.CallContext(ctx, group, to, request, response, body)
}

// contextPeers hides everything but the methods of ContextPeers.
type contextPeers struct{ ContextPeers }

func TestAdaptedPeers(t *testing.T) {
	m := newNetwork(t).peers("1.1")
	for name, tc := range map[string]struct {
		peers  Peers
		mux    bool // the group uses the connections of the Mux directly
		wireID uint64
		err    error // of a call
	}{
		"none":                 {NoPeers{}, false, 7, ErrNoPeer},
		"a Mux":                {m, true, 7, ErrNoPeer},
		"a generation":         {m.Generation(2), true, 2<<48 | 7, ErrNoPeer},
		"an embedded Mux":      {forwardTrap{m}, true, 7, errLost},
		"wrapped with context": {contextPeers{forwardTrap{m}}, false, 7, errLost},
		"wrapped without":      {plainPeers{forwardTrap{m}}, false, 7, ErrNoPeer},
	} {
		t.Run(name, func(t *testing.T) {
			peers := adapt(tc.peers)
			err := peers.CallContext(t.Context(), 7, "2.1", &ForwardRequest{}, &ForwardResponse{}, nil)
			wantErr(t, err, tc.err)
			if e, ok := errors.AsType[*PeerError](err); ok && e.Group != tc.wireID || peers.WireID(7) != tc.wireID {
				t.Errorf("the group is %d, and the call returns %v; want group %d", peers.WireID(7), err, tc.wireID)
			}
			if unconnected := peers.Lane(7, "2.1") == nil; unconnected != tc.mux || peers.Transient(ErrNoPeer) != tc.mux {
				t.Errorf("the transport is a %T", peers)
			}
		})
	}
}
