package catalog

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/internal/diagnose/health"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// op names the operation of a command. The names are stored in the log.
type op string

const (
	opCreate   op = "create-stream"
	opDelete   op = "delete-stream"
	opPurge    op = "purge-stream"
	opLease    op = "lease-producers"
	opUpdate   op = "update-stream"
	opUndelete op = "undelete-stream"
	opRemoved  op = "removed-stream"
	opSkip     op = "skip-numbers"
	opAddNode  op = "add-node"
	opAnnounce op = "announce-node"

	opAddRules    op = "add-rules"
	opRemoveRules op = "remove-rules"
	opAddToken    op = "add-token"
	opRevokeToken op = "revoke-token"

	opDrainNode      op = "drain-node"
	opRemoveNode     op = "remove-node" // or call that off
	opForgetNode     op = "forget-node"
	opRebalance      op = "rebalance"
	opMoveReplicas   op = "move-replicas"
	opMoved          op = "moved-replicas"
	opReplicaRemoved op = "removed-replica"

	opRecover op = "recover"

	opSetQuota  op = "set-quota"
	opRevokeKey op = "revoke-key"

	opSetAutopilot  op = "set-autopilot"
	opSetThrottling op = "set-throttling"
	opAct           op = "autopilot-acts"

	opBeginRecovery   op = "begin-recovery"
	opMeasureRecovery op = "measure-recovery"
	opEndRecovery     op = "end-recovery"
	opNoteLoss        op = "note-loss"
	opDismissLoss     op = "dismiss-loss"

	opKafkaGroups op = "store-kafka-groups"

	opUpgrade   op = "upgrade"
	opConsumers op = "change-consumers"
	opProbation op = "set-probation"
	opErased    op = "remember-erasure"
	opMirrored  op = "report-mirrors"
)

// known reports whether this version can apply the operation.
func (o op) known() bool {
	return nodeChanges[o] != nil || moveChanges[o] != nil || slices.Contains(otherOps, o)
}

// otherOps are the operations that step handles by itself.
var otherOps = []op{
	opCreate, opUpdate, opDelete, opUndelete, opPurge, opRemoved, opErased,
	opLease, opSkip, opUpgrade, opKafkaGroups, opConsumers, opMirrored,
	opAddRules, opRemoveRules, opAddToken, opRevokeToken, opSetQuota, opRevokeKey,
}

// command is one entry of the catalog's log. Its result depends only on the command and on the state before it: the
// command itself carries the time and the node.
type command struct {
	Format int         `json:"format"` // default: FloorFormat
	Op     op          `json:"op"`
	Now    int64       `json:"now"` // the leader's clock, Unix ms
	Node   uint64      `json:"node,omitempty"`
	Create *StreamSpec `json:"create,omitempty"`
	Name   string      `json:"name,omitempty"`
	ID     uint64      `json:"id,omitempty"`
	Count  uint64      `json:"count,omitempty"`

	Update  *StreamUpdate `json:"update,omitempty"`
	ETag    string        `json:"etag,omitempty"` // the ETag that the stream must have
	Force   bool          `json:"force,omitempty"`
	Request *request      `json:"request,omitempty"`

	// Ids that are in use.
	Group    uint64 `json:"group,omitempty"`
	Producer uint64 `json:"producer,omitempty"`

	Member   *Node  `json:"member,omitempty"`
	Proposal string `json:"proposal,omitempty"` // lets the proposing node recognize its command

	Rules    []auth.Rule `json:"rules,omitempty"`    // to add; those to remove have only an ID
	Token    *Token      `json:"token,omitempty"`    // to add; the one to revoke has only an ID
	Lifetime int64       `json:"lifetime,omitempty"` // of the token, in ms from Now
	// By is the client that changes rules, if it must be able to change them afterwards too.
	By       string `json:"by,omitempty"`
	ByIssuer bool   `json:"by_issuer,omitempty"` // By is the principal of a JWT

	On     bool     `json:"on,omitempty"`
	Moves  []Move   `json:"moves,omitempty"`
	Target []uint64 `json:"target,omitempty"` // where the replicas of Group are now
	Since  uint64   `json:"since,omitempty"`  // Partition.Since of the move that has ended

	Down []uint64 `json:"down,omitempty"` // nodes that do not answer or are too full: new partitions avoid them
	Held []uint64 `json:"held,omitempty"` // groups of which the survivor of a recovery has a log

	Quota *auth.Quota `json:"quota,omitempty"` // without limits: to remove

	Revoke *Revocation `json:"revoke,omitempty"` // also with opForgetNode
	ByKey  string      `json:"by_key,omitempty"` // the key of the client that revokes

	Zones  zones   `json:"zones,omitempty"` // new partitions are spread over them
	Mode   Mode    `json:"mode,omitempty"`
	Action *Action `json:"action,omitempty"`

	Generation uint16    `json:"generation,omitempty"` // that Group must have
	Recovery   *Recovery `json:"recovery,omitempty"`
	Losses     []Loss    `json:"losses,omitempty"`

	KafkaGroups *kafkaGroupsChange `json:"kafka_groups,omitempty"`

	Consumers *definitions.Change `json:"consumers,omitempty"`
	Probation health.Probation    `json:"probation,omitzero"`
	Mirrors   []MirrorNews        `json:"mirrors,omitempty"`

	// User names the user that requested the change, for the timeline. No result may depend on it.
	User string `json:"user,omitempty"`

	term      storage.Term // of the entry
	checkOnly bool         // a dry run: the command is tried on the local state, and not proposed
	foreseen  *[]Move      // if not nil, receives the moves that a dry run would cause
}

// concernsNodes reports whether the command can change State.Nodes, or where replicas shall be.
func (c *command) concernsNodes() bool {
	changesPlacement := c.Update != nil && (c.Update.Replicas != nil || c.Update.Partitions != nil)
	return nodeChanges[c.Op] != nil || moveChanges[c.Op] != nil || c.Op == opUndelete || changesPlacement
}

// result is what Apply returns for a command.
type result struct {
	stream  *Stream
	node    *Node
	first   uint64 // first producer id of a lease
	rules   []auth.Rule
	token   *Token
	quota   *auth.Quota
	revoked *Revocation
	err     error
}

// machine is the catalog's state machine (raft.StateMachine).
//
// When the Raft group restarts, for example to install a snapshot, Raft sets the machine back to a snapshot and applies
// the later entries again. Readers do not see this: the published state only moves forward.
type machine struct {
	state          atomic.Pointer[State] // the published state
	current        *State                // the state that Raft has built; older than state while Raft applies entries again
	proposals      proposals
	changed        func(*Stream, bool)
	nodesChanged   func()
	accessChanged  func()
	formatBegun    func(format int)
	published      func()
	applied        func(before, after *State, at time.Time, user string) // may be nil
	beforeSnapshot func()                                                // may be nil
	fatal          func(error)
	broken         error // why a command could not be applied; no later command is applied
}

func newMachine(changed func(*Stream, bool), fatal func(error)) *machine {
	m := &machine{
		current:       newState(),
		changed:       changed,
		nodesChanged:  func() {},
		accessChanged: func() {},
		formatBegun:   func(int) {},
		published:     func() {},
		fatal:         fatal,
	}
	if changed == nil {
		m.changed = func(*Stream, bool) {}
	}
	m.state.Store(m.current.forReaders())
	return m
}

// ErrCatalog means that the catalog cannot be read. The node stops and leaves all data in place, because it does not
// know which streams exist.
var ErrCatalog = errors.New("cluster: the catalog cannot be read")

// Apply applies one committed command, publishes the new state, and answers the proposer if it is on this node.
func (m *machine) Apply(e storage.Entry) any {
	if e.Payload == nil && e.Records == 0 {
		return nil // a lost entry of Raft itself: each command counts as a record
	}
	cmd := command{term: e.Term}
	if m.broken == nil {
		m.broken = decode(e, &cmd)
		if m.broken != nil {
			m.fatal(m.broken)
		}
	}
	if m.broken != nil {
		r := result{err: m.broken}
		m.proposals.answerAll(r)
		return r
	}
	// step returns an unpublished copy if the command has changed anything, so the lines below may still edit next.
	next, r := step(m.current, &cmd)
	if next != m.current {
		next.Index = e.Index
		next.noteFormat(cmd.Format)
		next.beginConsumers()
		if m.applied != nil {
			m.applied(m.current.forReaders(), next.forReaders(), time.UnixMilli(cmd.Now), cmd.User)
		}
		m.current = next
		// While Raft applies entries again, readers already see a newer state. Publishing would take them back in time,
		// and would call the hooks twice for one change.
		if before := m.state.Load(); next.Index > before.Index {
			m.publish(next)
			if next.Access != before.Access {
				m.accessChanged()
			}
			if r.stream != nil {
				m.changed(r.stream, cmd.Op == opPurge)
			}
			if cmd.concernsNodes() {
				m.nodesChanged()
			}
		}
	}
	m.proposals.answer(cmd.Proposal, r)
	return r
}

// publish makes s the state that readers see.
func (m *machine) publish(s *State) {
	if s.Format >= FloorFormat && s.Format > m.state.Load().Format {
		m.formatBegun(s.Format)
	}
	m.state.Store(s.forReaders())
	m.published()
}

// decode decodes the command in e. It refuses a damaged entry and one that this version does not know.
func decode(e storage.Entry, cmd *command) error {
	switch {
	case e.Payload == nil:
		return fmt.Errorf("%w: the command at index %d is corrupt on disk, and no other replica has it",
			ErrCatalog, e.Index)
	case json.Unmarshal(e.Payload, cmd) != nil:
		return fmt.Errorf("%w: the command at index %d cannot be decoded", ErrCatalog, e.Index)
	case cmd.Format < 1 || cmd.Format > NewestFormat || !cmd.Op.known():
		return fmt.Errorf("%w: %w: the command %q at index %d has format %d, and this version reads formats 1 to %d",
			ErrCatalog, storage.ErrVersion, cmd.Op, e.Index, cmd.Format, NewestFormat)
	}
	return nil
}

// step returns the state after cmd and the result of cmd. If cmd changes nothing, step returns s itself. It reads
// nothing but its arguments.
func step(s *State, cmd *command) (*State, result) {
	if change := nodeChanges[cmd.Op]; change != nil {
		next, node, err := change(s, cmd)
		if err != nil {
			return s, result{err: err}
		}
		return next, result{node: node}
	}
	if change := moveChanges[cmd.Op]; change != nil {
		next, err := change(s, cmd)
		if err != nil {
			return s, result{err: err}
		}
		return next, result{}
	}
	switch cmd.Op { // commands that only nodes propose; they carry no request id
	case opLease:
		next := *s
		next.NextProducer += cmd.Count
		return &next, result{first: s.NextProducer}
	case opUpgrade: // Apply gives the copy the format of the command
		return new(*s), result{}
	case opRemoved:
		return s.dataRemoved(cmd.ID, cmd.Node), result{}
	case opKafkaGroups:
		return storeKafkaGroups(s, cmd)
	case opConsumers:
		return changeConsumers(s, cmd)
	case opMirrored:
		return reportMirrors(s, cmd), result{}
	case opSkip:
		return skip(s, cmd), result{}
	case opAddRules, opRemoveRules, opAddToken, opRevokeToken, opSetQuota, opRevokeKey:
		// Clients ask for these, but they need no request id, because a repetition changes nothing.
		return changeAccess(s, cmd)
	}
	// The remaining commands may carry a request id. A repeated request gets the result of the first one, and changes
	// nothing.
	if first, err := s.replay(cmd.Request, cmd.Now); err != nil {
		return s, result{err: err}
	} else if first != nil {
		return s, result{stream: first.Stream}
	}
	var next *State
	var st *Stream
	var err error
	switch cmd.Op {
	case opCreate:
		next, st, err = create(s, cmd)
	case opUpdate:
		next, st, err = update(s, cmd)
	case opDelete:
		next, st, err = markDeleted(s, cmd)
	case opUndelete:
		next, st, err = undelete(s, cmd)
	case opPurge:
		next, st, err = purge(s, cmd)
	case opErased: // the partitions have made the change
		next = new(*s)
		next.remember(cmd, nil)
		return next, result{}
	default:
		panic("cluster: unknown op " + cmd.Op) // decode has refused it
	}
	if err != nil {
		return s, result{stream: st, err: err}
	}
	if err := next.fitConsumers(s.Streams[st.ID], st); err != nil {
		return s, result{err: err}
	}
	next.remember(cmd, st)
	return next, result{stream: st}
}

// nodeChanges are the operations that change a node. moveChanges are those that change where replicas are.
var (
	nodeChanges = map[op]func(*State, *command) (*State, *Node, error){
		opAddNode:    addNode,
		opAnnounce:   announce,
		opDrainNode:  drainNode,
		opProbation:  setProbation,
		opRemoveNode: removeNode,
		opForgetNode: forgetNode,
		opRecover:    recoverFrom,
	}
	moveChanges = map[op]func(*State, *command) (*State, error){
		opRebalance:       rebalance,
		opMoveReplicas:    moveReplicas,
		opMoved:           moved,
		opReplicaRemoved:  replicaRemoved,
		opSetAutopilot:    setAutopilot,
		opSetThrottling:   setThrottling,
		opAct:             act,
		opBeginRecovery:   beginRecovery,
		opMeasureRecovery: measureRecovery,
		opEndRecovery:     endRecovery,
		opNoteLoss:        noteLoss,
		opDismissLoss:     dismissLoss,
	}
)

// skipMargin is how many stream and producer ids skip passes over. A newer catalog cannot have given out that many
// since the copy was made.
const skipMargin = 1 << 32

// skip passes over ids that are in use although this catalog has not given them out. That happens after an older copy
// of the catalog was restored.
func skip(s *State, cmd *command) *State {
	if cmd.Group < s.NextGroup && cmd.Producer < s.NextProducer {
		return s
	}
	next := *s
	next.NextGroup = max(s.NextGroup, cmd.Group+1)
	next.NextProducer = max(s.NextProducer, cmd.Producer+1) + skipMargin
	next.NextStream += skipMargin
	if s.Consumers != nil {
		next.Consumers = s.Consumers.Skip()
	}
	return &next
}

// Snapshot implements raft.StateMachine. It fails after a command that could not be applied: with a snapshot, the next
// start would treat that command as applied.
func (m *machine) Snapshot() ([]byte, error) {
	if m.broken != nil {
		return nil, m.broken
	}
	if m.beforeSnapshot != nil {
		m.beforeSnapshot()
	}
	return json.Marshal(m.current)
}

// Restore replaces the state by that of a snapshot. It publishes the state unless readers already see a newer one.
func (m *machine) Restore(data []byte) error {
	s := newState()
	s.maxFormat = m.current.maxFormat
	if len(data) > 0 { // without a snapshot the machine starts empty
		if err := json.Unmarshal(data, s); err != nil {
			return fmt.Errorf("%w: its snapshot: %w", ErrCatalog, err)
		}
		if s.Format < 1 || s.Format > NewestFormat {
			return fmt.Errorf("%w: %w: its snapshot has format %d, and this version reads formats 1 to %d",
				ErrCatalog, storage.ErrVersion, s.Format, NewestFormat)
		}
		s.Format = max(s.Format, formatNodes)
		s.index()
		s.beginConsumers()
	}
	m.current = s
	if before := m.state.Load(); s.Index >= before.Index {
		m.publish(s)
		m.notifyChanges(before, s)
	}
	// Apply does not run for the commands that the snapshot covers, so their proposers would wait for a result forever.
	unknown := fmt.Errorf("%w: this node received a snapshot, which may include the change", raft.ErrUnknownOutcome)
	m.proposals.answerAll(result{err: unknown})
	return nil
}

// notifyChanges calls changed for each stream that a snapshot has changed, and then nodesChanged and accessChanged.
func (m *machine) notifyChanges(before, now *State) {
	const purged, notPurged = true, false
	for id, st := range now.Streams {
		if old := before.Streams[id]; old == nil || old.Revision != st.Revision {
			m.changed(st, notPurged)
		}
	}
	for id, st := range before.Streams {
		if now.Streams[id] != nil {
			continue
		}
		gone := now.Purged[id]
		if gone == nil { // every node has already removed its data
			c := *st
			// The state before the snapshot may show the stream as living. Give the copy a time of deletion in any
			// case.
			c.Deleted = max(c.Deleted, c.Created)
			gone = &c
		}
		m.changed(gone, purged)
	}
	m.nodesChanged()
	m.accessChanged()
}
