package raft

import (
	"context"
	"io"
	"testing"

	hraft "github.com/hashicorp/raft"
)

// plainPeers has only the methods of Peers, as a program may have written them before ContextPeers existed.
type plainPeers struct{ port port }

func (p plainPeers) Call(group uint64, to ServerID, request, response any, body io.Reader) error {
	return p.port.CallContext(context.Background(), group, to, request, response, body)
}

func (plainPeers) Pipeline(uint64, ServerID) (hraft.AppendPipeline, error) {
	return nil, hraft.ErrPipelineReplicationNotSupported
}

func TestPeersWithoutContexts(t *testing.T) {
	g := newTrio(t, func(id ServerID, c *PartitionConfig) {
		lasting(id, c)
		c.Peers = plainPeers{c.Peers.(port)}
	})
	if pend := g.leader().publish(&Pending{Producer: 7, Count: 1}, batch(7, 0, 100)); pend.Err != nil || pend.Quorum != 2 {
		t.Fatalf("%+v", pend)
	}
}
