package broker

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"sync"
	"time"

	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/raft"
)

// question is what one node asks another beside Raft. The request and the answer are JSON.
type question uint8

// The questions, with what each sends and what it gets. Numbers are never used again.
const (
	askSuspects  question = 1  // a server's name, not as JSON; 1 if this node has lost it too, else 0
	askReplicas  question = 2  // groups; the states of their replicas
	askStatus    question = 3  // what to include; the status of the node
	askTransfer  question = 4  // a group and its next leader; nothing
	askClock     question = 5  // nothing; the node's clock, Unix ms
	askUpdate    question = 6  // a stream's id; nothing, when the node serves the stream as it is at present
	askReadable  question = 7  // a group and an offset; whether the replica can read these records
	askPublish   question = 8  // a batch; nothing, when it is stored
	askConsumers question = 9  // a name, or a change; the consumers in the partitions that the node leads
	askErase     question = 15 // a stream, and an erasure to begin; the erasures in the partitions that the node leads
	askErased    question = 16 // a group; how far its replica is with the erasures
	askSees      question = 17 // a chunk; why the store of the node lacks its object, or ""
	askChunks    question = 18 // a group; its chunks in the object store
	askRedrive   question = 20 // admin.Redrive; what the node has published again
	askRestore   question = 25 // admin.Restore; where the partition ends
	askPulse     question = 30 // nothing; the node's figures for the console
	askReached   question = 35 // nothing; the servers that the node reaches
)

// statusTime is how long another node may take to answer a question that needs no disk and no election.
const statusTime = 2 * time.Second

// nothing is the request or the answer of a question that has none.
type nothing struct{}

// answerer answers one question.
type answerer func(ctx context.Context, request []byte) ([]byte, error)

// handle has f answer a question. The parts of a node call it before the node listens.
func handle[Request, Reply any](p *peers, q question, f func(context.Context, Request) (Reply, error)) {
	p.answerers[q] = func(ctx context.Context, b []byte) ([]byte, error) {
		var request Request
		if err := json.Unmarshal(b, &request); err != nil {
			return nil, err
		}
		reply, err := f(ctx, request)
		if err != nil {
			return nil, err
		}
		return json.Marshal(reply)
	}
}

// answer answers a question of another node, or of this one.
func (p *peers) answer(ctx context.Context, _ raft.ServerID, kind uint8, request []byte) (reply []byte, err error) {
	f := p.answerers[question(kind)]
	if f == nil {
		return nil, fmt.Errorf("%w: this version does not know question %d", raft.ErrRefused, kind)
	}
	err = p.node.guarded(func() error {
		reply, err = f(ctx, request)
		return err
	})
	return reply, err
}

// askRaw sends the bytes of a request to a server, which may be this one.
func (p *peers) askRaw(ctx context.Context, to raft.ServerID, q question, request []byte) ([]byte, error) {
	switch {
	case to == p.node.server:
		return p.answer(ctx, to, uint8(q), request)
	case !p.node.clustered:
		return nil, raft.ErrNoPeer
	}
	return p.mux.Ask(ctx, to, uint8(q), request)
}

// ask asks a server, which may be this one, and decodes its reply. reply may be nil.
//
// Errors: raft.ErrNoPeer if there is no connection; raft.ErrRefused if the server does not know the question; those of the server.
func (p *peers) ask(ctx context.Context, to raft.ServerID, q question, request, reply any) error {
	b, err := json.Marshal(request)
	if err != nil {
		return err
	}
	b, err = p.askRaw(ctx, to, q, b)
	if err != nil || reply == nil || len(b) == 0 { // older versions send no bytes for nothing
		return err
	}
	return json.Unmarshal(b, reply)
}

// response is what one of several servers has said.
type response[Reply any] struct {
	From  raft.ServerID
	Node  uint64 // the number of the server; 0 if the catalog does not know it
	Reply Reply  // valid if Err is nil
	Err   error
}

// askAll asks servers the same question, as askEach does.
func askAll[Reply any](ctx context.Context, p *peers, servers []raft.ServerID, q question, request any) iter.Seq[response[Reply]] {
	return askEach(ctx, p, servers, func(ctx context.Context, to raft.ServerID) (reply Reply, err error) {
		err = p.ask(ctx, to, q, request, &reply)
		return reply, err
	})
}

// askEach calls ask for all servers at once, so that one that hangs does not delay the others. It yields one response for each, in the order of
// their arrival. ctx bounds the wait. If the caller ends the loop, the calls that still run are cancelled.
func askEach[Reply any](ctx context.Context, p *peers, servers []raft.ServerID, ask func(context.Context, raft.ServerID) (Reply, error)) iter.Seq[response[Reply]] {
	return func(yield func(response[Reply]) bool) {
		var asked sync.WaitGroup
		defer asked.Wait()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		responses := make(chan response[Reply], len(servers))
		for _, server := range servers {
			asked.Go(func() {
				reply, err := ask(ctx, server)
				responses <- response[Reply]{server, p.node.nodeOf(server), reply, err}
			})
		}
		for range servers {
			if !yield(<-responses) {
				return
			}
		}
	}
}

// everyone returns this server, and after it all others that state knows.
func (p *peers) everyone(state *cluster.State) []raft.ServerID {
	servers := []raft.ServerID{p.node.server}
	for id, m := range state.Nodes {
		if id != p.node.identity.Node {
			servers = append(servers, m.Server())
		}
	}
	return servers
}

// links returns the links to the other servers. A lone node has none.
func (p *peers) links() []raft.Link {
	if !p.node.clustered {
		return nil
	}
	return p.mux.Links()
}

// linkedServers returns the other servers to which this node has a link.
func (p *peers) linkedServers() (servers []raft.ServerID) {
	for _, l := range p.links() {
		if l.Up {
			servers = append(servers, l.To)
		}
	}
	return servers
}

// connectedServers returns this server, and those to which it has a link.
func (p *peers) connectedServers() []raft.ServerID { return append(p.linkedServers(), p.node.server) }
