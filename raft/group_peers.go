package raft

import (
	"context"
	"io"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// Transport is all that a group needs of the network. Mux.Transport returns one.
type Transport = rpc.Transport

// call sends a request to this group's replica on another server.
func (g *Group) call(ctx context.Context, to ServerID, request, response any, body io.Reader) error {
	return g.cfg.Peers.Call(ctx, g.cfg.ID, to, request, response, body)
}

// WireID returns the number of the group together with its generation.
func (g *Group) WireID() uint64 { return g.cfg.Peers.WireID(g.cfg.ID) }

// noPeers reports whether the node has no peers, so that none of its groups has more than one server.
func (c *GroupConfig) noPeers() bool {
	_, none := c.Peers.(NoPeers)
	return none
}

// NoPeers is the Transport of a node without other nodes. It has no connections, and every call fails with ErrNoPeer.
type NoPeers struct{}

func (NoPeers) Call(_ context.Context, group uint64, to ServerID, _, _ any, _ io.Reader) error {
	return rpc.NewPeerError(group, to, ErrNoPeer)
}

func (NoPeers) Lane(uint64, ServerID) rpc.Lane                                        { return nil }
func (NoPeers) Tell(uint64, ServerID, *hraft.AppendEntriesRequest, rpc.SendMode) bool { return false }
func (NoPeers) Rest(uint64, ServerID, *rpc.RestRequest, bool) rpc.RestCall            { return nil }
func (NoPeers) Receiving(ServerID) bool                                               { return false }
func (NoPeers) Transient(error) bool                                                  { return false }
func (NoPeers) WireID(group uint64) uint64                                            { return group }
