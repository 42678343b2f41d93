package peer

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// A node on an old copy of its disk has forgotten votes and entries, and only other nodes can tell. So before a
// connection carries Raft requests, each node says what it remembers of the other one:
//
//	acceptor  AUTH (memory)
//	dialler   AUTH (memory)
//	both      AUTH (its own disk.Stamp), if its disk has all that the other one remembers
//
// A node whose disk lacks something marks its directory as refused, and exits.

// memory is what one node remembers of another.
type memory struct {
	Stamps []disk.Stamp           `json:"stamps"`           // the newest counts that it has seen of that node; see stamps.go
	Synced map[uint64]raft.Synced `json:"synced,omitempty"` // by group; covers the time after the last stamp
}

// copyCheckTimeout is how long a node that starts waits for the memories of all others, before it votes with any of
// them.
const copyCheckTimeout = time.Second

// copyCheck is the state of the check whether this node runs on an old copy of its data directory. If it does, the node
// is "barred": it must never take part in the cluster again.
type copyCheck struct {
	noObjection chan raft.ServerID // gets the servers that have no objection, or do not run
	done        chan struct{}      // closed when no server is left to object, or after copyCheckTimeout

	once   sync.Once
	barred chan struct{} // closed when err is set
	err    error         // why the node is barred
	marked chan struct{} // closed when the directory is marked as refused, or that has failed
}

func newCopyCheck() *copyCheck {
	return &copyCheck{
		noObjection: make(chan raft.ServerID),
		done:        make(chan struct{}),
		barred:      make(chan struct{}),
		marked:      make(chan struct{}),
	}
}

// runCopyCheck ends the check when no node of the catalog has objected, or after copyCheckTimeout.
func (ps *Peers) runCopyCheck() {
	defer close(ps.copyCheck.done)
	unheard := make(map[raft.ServerID]bool)
	for _, server := range ps.Everyone(ps.Catalog.State())[1:] { // without this node
		unheard[server] = true
	}
	for limit := time.After(copyCheckTimeout); len(unheard) > 0; {
		select {
		case server := <-ps.copyCheck.noObjection:
			delete(unheard, server)
		case <-limit:
			return
		case <-ps.Ctx.Done():
			return
		}
	}
}

// noteNoObjection notes that a server does not take this node for an old copy.
func (cc *copyCheck) noteNoObjection(ctx context.Context, server raft.ServerID) {
	select {
	case cc.noObjection <- server:
	case <-cc.done:
	case <-ctx.Done():
	}
}

// await returns nil when this node may exchange Raft requests.
func (cc *copyCheck) await(ctx context.Context) error {
	select {
	case <-cc.done:
	case <-ctx.Done():
		return ctx.Err()
	}
	// Check barred separately, after done. One select for both could choose done although the node is barred.
	select {
	case <-cc.barred:
		return cc.err
	default:
		return nil
	}
}

// compareMemories checks that neither node runs on an old copy, after the handshake of a connection for Raft. dialled
// says whether this node has dialled. It returns nil if both nodes may use the connection.
func (ps *Peers) compareMemories(ctx context.Context, c net.Conn, theirs *Claim, dialled bool) error {
	_ = c.SetDeadline(time.Now().Add(handshakeTime))
	if !dialled {
		if err := sendJSON(c, ps.memoryOf(theirs)); err != nil {
			return err
		}
	}
	var ofMe memory
	if err := readJSON(c, &ofMe); err != nil {
		return err
	}
	if what := ps.findForgotten(&ofMe); what != "" {
		return ps.bar(fmt.Errorf("this data directory is an old copy: node %d has seen %s. "+
			"Put the newest data back, or start with an empty data directory and --join ... --replace %d", theirs.Node, what, ps.Identity.Node))
	}
	if dialled {
		if err := sendJSON(c, ps.memoryOf(theirs)); err != nil {
			return err
		}
	}
	// The other node has no objection, but a third one may have. Wait for the whole check, so that an old copy does not
	// vote together with a node that happens to remember nothing newer.
	ps.copyCheck.noteNoObjection(ctx, theirs.server())
	if err := ps.copyCheck.await(ctx); err != nil {
		return err
	}
	// Only a node that has passed the check sends its stamp, so the other node never records that of an old copy.
	var now disk.Stamp
	if err := errors.Join(sendJSON(c, ps.starts.Now()), readJSON(c, &now)); err != nil {
		return err
	}
	ps.stamps.note(theirs.server(), now)
	return c.SetDeadline(time.Time{})
}

// memoryOf returns what this node remembers of the node with the given claim.
func (ps *Peers) memoryOf(theirs *Claim) memory {
	seen := ps.stamps.get(theirs.server())
	m := memory{Stamps: []disk.Stamp{seen}, Synced: make(map[uint64]raft.Synced)}
	if n := ps.MemberOf(theirs.server()); n != nil {
		m.Stamps = append(m.Stamps, disk.Stamp{Run: n.Run, Count: n.Boot})
	}
	if seen.Run == theirs.Run {
		return m // this run has passed the check before
	}
	for _, g := range ps.Groups.Groups() {
		if synced, known := g.Witnessed(theirs.server()); known {
			m.Synced[g.WireID()] = synced
		}
	}
	return m
}

// findForgotten describes something that another node remembers of this one, and that this node's disk lacks. It
// returns "" if there is nothing.
func (ps *Peers) findForgotten(m *memory) string {
	for _, seen := range m.Stamps {
		if ps.starts.Lacks(seen) {
			return fmt.Sprintf("a later state of this node (count %d of run %s)", seen.Count, seen.Run)
		}
	}
	for id, synced := range m.Synced {
		group, _ := raft.SplitGroup(id) // the log of another generation proves nothing
		if g := ps.Groups.Group(group); g != nil && g.WireID() == id && g.Forgot(synced) {
			return fmt.Sprintf("this node store entry %d of group %d, which is missing now", synced.Index, group)
		}
	}
	return ""
}

// isOldCopy reports whether the catalog of this node or of another one refuses this node as an old copy.
func isOldCopy(refusal error) bool {
	return errors.Is(refusal, catalog.ErrOldCopy) || deniedFor(refusal) == env.DeniedOldCopy
}

// bar takes this node out of the cluster for good: it ends its Raft connections, and marks the data directory.
// AwaitCatalog or EndIfBarred then ends the node. bar returns the error for that.
func (ps *Peers) bar(why error) error {
	cc := ps.copyCheck
	cc.once.Do(func() {
		defer close(cc.marked)
		cc.err = env.RefusedByCluster(why)
		close(cc.barred)
		ps.closeAccepted()
		for _, l := range ps.Mux.Links() {
			ps.Mux.Forget(l.To)
		}
		if err := ps.starts.MarkRefused(); err != nil {
			ps.Log.Error("the data directory cannot be marked as refused: do not start a node on it again",
				zap.Error(err))
		}
	})
	return cc.err
}

// barredError returns the error of bar, after the directory is marked. It returns nil if the node is not barred.
func (ps *Peers) barredError() error {
	select {
	case <-ps.copyCheck.barred:
		<-ps.copyCheck.marked
		return ps.copyCheck.err
	default:
		return nil
	}
}

// EndIfBarred ends a node that is barred after AwaitCatalog. It runs until the node stops.
func (ps *Peers) EndIfBarred() {
	select {
	case <-ps.copyCheck.marked:
		ps.Fatal(ps.copyCheck.err)
	case <-ps.Ctx.Done():
	}
}

func sendJSON(c net.Conn, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return sendAuth(c, b)
}

// readJSON reads what sendJSON has sent. The other node must have proved the secret, because the frame may be large.
func readJSON(c net.Conn, v any) error {
	b, err := readAuthUpTo(c, wire.MaxFrameLimit)
	if err != nil {
		return err
	}
	return json.Unmarshal(b, v)
}
