package peer

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/raft"
)

// Question is the type of a request that one node sends another outside of Raft. The request and the answer are JSON.
type Question uint8

// The comment of each question has the request before the semicolon, and the answer after it. An answer "nothing, when
// …" is empty, and comes once that condition holds. Numbers are never reused.
const (
	askSuspects  Question = 1  // a server's name, not as JSON; 1 if this node has lost it too, else 0
	AskReplicas  Question = 2  // groups; the states of their replicas
	AskStatus    Question = 3  // what to include; the status of the node
	AskTransfer  Question = 4  // a group and its next leader; nothing
	AskClock     Question = 5  // nothing; the node's clock, Unix ms
	AskUpdate    Question = 6  // a stream's id; nothing, when the node serves the stream as it is at present
	AskReadable  Question = 7  // a group and a range of offsets; the first one that the replica can read
	AskPublish   Question = 8  // a batch; nothing, when it is stored
	AskConsumers Question = 9  // a name, or a change; the consumers in the partitions that the node leads
	AskOffsets   Question = 10 // a consumer, partitions, and what to do there; its offset in each
	AskGroupNews Question = 11 // a seek or a restore of a Kafka group; nothing, when the coordinator has stored it
	// a stream, and an erasure to begin; the erasures in the partitions that the node leads
	AskErase        Question = 15
	AskErased       Question = 16 // a group; how far its replica is with the erasures
	AskSees         Question = 17 // a chunk; why the store of the node lacks its object, or ""
	AskChunks       Question = 18 // a group; its chunks in the object store
	AskDeletions    Question = 19 // a partition; its log start and its erasures, from the leader
	AskRedrive      Question = 20 // api.Redrive; what the node has published again
	AskRestore      Question = 25 // api.Restore; where the partition ends
	AskStoreDropped Question = 26 // a stream's id; nothing, when its leader has stored what the limits have dropped
	AskValues       Question = 29 // a partition and digests of keys; those that have a value in other partitions
	AskPulse        Question = 30 // nothing; the node's figures for the console
	AskPastPulse    Question = 31 // nothing; the node's earlier figures for the console
	AskPastSums     Question = 32 // console.Series; the node's earlier shares of it
	AskReached      Question = 35 // nothing; the servers that the node reaches
	askStamp        Question = 36 // stampNews; nothing
	askDiskLost     Question = 37 // a node that is about to be replaced; nothing
	AskVerified     Question = 38 // a group and a move; whether the replica has checked and repaired its log
	askLastWords    Question = 39 // exitReport; nothing
	askReady        Question = 40 // nothing; whether the node has announced this start, when its catalog is current
	askDiskFull     Question = 41 // diskReport; nothing
	AskClients      Question = 45 // roster.Query; roster.Answer
	AskUsage        Question = 50 // a quota, or all; what their clients use at the node
	AskDemand       Question = 51 // nothing; quota.Demand
	AskOutlook      Question = 60 // nothing; the node's forecast, and the report from which it is made
	AskCandidate    Question = 65 // a group; replica.Candidate
	// streams, and a consumer of the catalog; what the partitions that the node leads have of it
	AskSurvey Question = 67
)

// The questions about failed jobs and dead letters.
const (
	AskJobs   Question = 160 // api.JobsRequest; api.JobsPage
	AskReopen Question = 161 // a partition and the records of dead letters; which of them the queue gets again
)

// The questions for backups.
const (
	AskSave            Question = 27 // a partition and a name; its consumers after that name
	AskRestoreConsumer Question = 28 // a partition and a consumer; why it was refused, or null
)

// The questions for the sources in backups, and for the preview of adding partitions.
const (
	AskHoldSources    Question = 130 // consume.SourceHold; at its end, whether the node has kept it
	AskSaveSources    Question = 131 // a partition and a cursor; its sources after that
	AskRestoreSources Question = 132 // a partition and sources; whether it has refused or left out any
	AskUnfinishedWork Question = 133 // a stream's id; the sources with pins in the partitions that the node leads
)

// The questions for mirrors.
const (
	AskMirrorConsumers Question = 90 // a partition and consumers of its source; what has become of them
	AskSettle          Question = 91 // a partition and a revision of its stream; where it ends when it obeys that
)

// The questions before an erasure in a KV bucket.
const (
	AskKeyStates  Question = 70 // a partition and digests of keys; their newest records there
	AskTombstones Question = 71 // a partition and replaced values; nothing, when each has a tombstone
)

// The questions before a stream becomes compacted.
const (
	AskKeySurvey Question = 75 // a partition; whether its records have keys, and how many
	// a stream and its keys; the memory for them, when the node serves the stream as it is at present
	AskKeyRoom Question = 76
)

// AskUncompact sends the ID of a stream whose compaction has ended. The empty answer comes when the node has reopened
// its replica.
const AskUncompact Question = 85

// askIssuerKeys sends the prefix of an OIDC issuer. The answer is an issuers.Known, or null.
const askIssuerKeys Question = 100

// The questions for the timeline.
const (
	AskEvents Question = 110 // new events, and a cursor; the events after that cursor
	AskSteps  Question = 111 // nothing; the steps in the series that the node keeps
)

// AskEnded sends a partition and a consumer. The answer has the records that the consumer has finished there.
const AskEnded Question = 120

// AskRestoreAhead sends an api.Restore with After, as Raw; see engine.encodeAhead. The answer is the same as for
// AskRestore.
const AskRestoreAhead Question = 95

// Raw is a request that is sent as it is, and not as JSON.
type Raw []byte

// StatusTime is how long another node may take to answer a question that needs no disk and no election.
const StatusTime = 2 * time.Second

// Nothing is the request or the answer of a question that has none.
type Nothing struct{}

// answerer answers one question.
type answerer func(ctx context.Context, request []byte) ([]byte, error)

// Handle registers f to answer a question. The parts of a node call it before the node listens.
func Handle[Request, Reply any](ps *Peers, q Question, f func(context.Context, Request) (Reply, error)) {
	if ps.answerers[q] != nil {
		panic(fmt.Sprintf("peer: two questions have the number %d", q))
	}
	ps.answerers[q] = func(ctx context.Context, b []byte) ([]byte, error) {
		var request Request
		if raw, ok := any(&request).(*Raw); ok {
			*raw = b
		} else if err := json.Unmarshal(b, &request); err != nil {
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
func (ps *Peers) answer(ctx context.Context, _ raft.ServerID, kind uint8, request []byte) (reply []byte, err error) {
	f := ps.answerers[Question(kind)]
	if f == nil {
		return nil, fmt.Errorf("%w: this version does not know question %d", raft.ErrRefused, kind)
	}
	err = ps.Guarded(func() error {
		reply, err = f(ctx, request)
		return err
	})
	return reply, err
}

// askRaw sends the bytes of a request to a server, which may be this one.
func (ps *Peers) askRaw(ctx context.Context, to raft.ServerID, q Question, request []byte) ([]byte, error) {
	switch {
	case to == ps.Self:
		return ps.answer(ctx, to, uint8(q), request)
	case !ps.Clustered:
		return nil, raft.ErrNoPeer
	}
	return ps.Mux.Ask(ctx, to, uint8(q), request)
}

// Ask asks a server, which may be this one, and decodes its reply. reply may be nil.
//
// Errors: raft.ErrNoPeer if there is no connection; raft.ErrRefused if the server does not know the question; those of
// the server.
func (ps *Peers) Ask(ctx context.Context, to raft.ServerID, q Question, request, reply any) (err error) {
	b, raw := request.(Raw)
	if !raw {
		b, err = json.Marshal(request)
		if err != nil {
			return err
		}
	}
	b, err = ps.askRaw(ctx, to, q, b)
	if err != nil || reply == nil {
		return err
	}
	return json.Unmarshal(b, reply)
}

// Response is the answer of one of several servers.
type Response[Reply any] struct {
	From  raft.ServerID
	Node  uint64 // the number of the server; 0 if the catalog does not know it
	Reply Reply  // valid if Err is nil
	Err   error
}

// AskAll asks servers the same question, as AskEach does.
func AskAll[Reply any](
	ctx context.Context, ps *Peers, servers []raft.ServerID, q Question, request any,
) iter.Seq[Response[Reply]] {
	return AskEach(ctx, ps, servers, func(ctx context.Context, to raft.ServerID) (reply Reply, err error) {
		err = ps.Ask(ctx, to, q, request, &reply)
		return reply, err
	})
}

// AskEach calls ask for all servers at once, so that one that hangs does not delay the others. It yields one response
// for each, in the order of their arrival. ctx bounds the wait. If the caller ends the loop, the calls that still run
// are cancelled.
func AskEach[Reply any](
	ctx context.Context, ps *Peers, servers []raft.ServerID, ask func(context.Context, raft.ServerID) (Reply, error),
) iter.Seq[Response[Reply]] {
	return func(yield func(Response[Reply]) bool) {
		var asked sync.WaitGroup
		defer asked.Wait()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		responses := make(chan Response[Reply], len(servers))
		for _, server := range servers {
			asked.Go(func() {
				reply, err := ask(ctx, server)
				responses <- Response[Reply]{server, ps.NodeOf(server), reply, err}
			})
		}
		for range servers {
			if !yield(<-responses) {
				return
			}
		}
	}
}

// Everyone returns this server, and after it all others that state knows.
func (ps *Peers) Everyone(state *catalog.State) []raft.ServerID {
	servers := []raft.ServerID{ps.Self}
	for id, m := range state.Nodes {
		if id != ps.Identity.Node {
			servers = append(servers, m.Server())
		}
	}
	return servers
}

// Links returns the links to the other servers. A lone node has none.
func (ps *Peers) Links() []raft.Link {
	if !ps.Clustered {
		return nil
	}
	return ps.Mux.Links()
}

// LinkedServers returns the other servers to which this node has a link.
func (ps *Peers) LinkedServers() (servers []raft.ServerID) {
	for _, l := range ps.Links() {
		if l.Up {
			servers = append(servers, l.To)
		}
	}
	return servers
}

// WorkingServers returns those of LinkedServers that do not hang.
func (ps *Peers) WorkingServers() []raft.ServerID {
	return slices.DeleteFunc(ps.LinkedServers(), ps.Monitor.Hangs)
}

// ConnectedServers returns this server, and those to which it has a link.
func (ps *Peers) ConnectedServers() []raft.ServerID { return append(ps.LinkedServers(), ps.Self) }

const (
	// HeardWithin is how recently a node must have heard of another one to say that it reaches it. Nodes send pings
	// more often.
	HeardWithin = time.Second
	// LinkTime is how much later than other nodes this one may connect to a node that is new or back.
	LinkTime = 3 * time.Second
)

// recentlyHeard returns the servers that this node has heard from within HeardWithin.
func (ps *Peers) recentlyHeard() (servers []raft.ServerID) {
	for _, l := range ps.Mux.Links() {
		if l.Up && time.Since(l.Heard) < HeardWithin {
			servers = append(servers, l.To)
		}
	}
	return servers
}
