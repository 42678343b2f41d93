package raft

import (
	"github.com/tidewire/tidewire/raft/internal/mux"
	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// A Mux connects the groups of this node with those of other nodes. Package mux explains these types.
type (
	Mux       = mux.Mux
	MuxConfig = mux.Config
	Link      = mux.Link
)

// NewMux returns a Mux without connections. find returns the group that serves a request of another node, or nil if
// that group is not open.
func NewMux(cfg MuxConfig, find func(id uint64) *Group) *Mux {
	return mux.New(cfg, func(id uint64) rpc.Replica {
		if g := find(id); g != nil {
			return g
		}
		return nil
	})
}

// SplitGroup separates the number in a request into the group and the generation of the sender.
func SplitGroup(id uint64) (group uint64, generation uint16) { return rpc.SplitGroup(id) }
