package raft

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	hraft "github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/internal/pacing/bulk"
	"github.com/tidewire/tidewire/raft/internal/ballots"
	"github.com/tidewire/tidewire/raft/internal/hclogger"
	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// GroupConfig describes one group on this node. A zero field means its default.
type GroupConfig struct {
	// ID is the number of the group. It is the same on every node and is never used again. The catalog's group has ID 0.
	ID uint64
	// Server is the name of this node in the group's configuration. Required.
	Server ServerID
	// Log holds the group's entries. Only the group writes to it. The group does not close it. Required.
	Log *storage.Log
	// Stable holds the group's term and vote. Required.
	Stable *Stable
	// Machine is the state machine that the group replicates. Required.
	Machine StateMachine
	// Logger receives raft's messages, for example about elections, at debug level. Default: none.
	Logger *zap.Logger
	// Fatal is called once, with the error of the first write that failed: of the log, of term and vote, or of a
	// snapshot. The contents of the disk are then unknown, so the process must exit. Fatal should not return, and must
	// not call the group. If it does return, the group acknowledges nothing, does not vote and sends nothing. Required.
	Fatal func(error)
	// Peers sends requests to other nodes. Default: NoPeers.
	Peers Transport
	// Voters are the voters of a new group. An empty log begins with an entry that names them. Give each of them the
	// same list in the same order. The first voter starts an election at once. Default: Server alone.
	Voters []ServerID
	// Join makes an empty log wait for the leader of an existing group, instead of writing a first entry of its own.
	// Default: false.
	Join bool
	// Joining reports that this replica is being added to the group, until it is a voter. It must be set if the server
	// may have had a replica of the group before. It must not block. Default: false.
	Joining func() bool
	// Holders returns all servers whose disks may have entries of the group. members is the newest configuration that
	// any log names. A replica gives up an entry only after all holders have answered. Default: the members.
	Holders func(ctx context.Context, members []Member) ([]ServerID, error)
	// GoodCopy returns the first offset of [from, to) of which another replica may have a good copy, or to if there is
	// none. This replica reports its corrupt records before that offset as lost. GoodCopy may block. Default: from.
	GoodCopy func(from, to storage.Offset) storage.Offset
	// Full reports that the disk has no room. The group then refuses records from the leader without an answer, and the
	// leader sends them again later. It still accepts votes, heartbeats and entries that free space. Default: never
	// full.
	Full func() bool
	// Room tries to reserve bytes on a full disk for fetching settled records, and reports whether it could. A negative
	// number releases them. It exists because an erasure ends only after the replica has fetched these records.
	// Default: always true.
	Room func(bytes int64) bool
	// Damaged is called with damaged entries of the log that Raft, or another replica, needs. It may be called often
	// for the same entries. It must not block. The caller should have them repaired (Group.Repair). Default: none.
	Damaged func(*storage.CorruptError)
	// Learners limits how fast this replica sends entries to learners while it leads. Default: no limit.
	Learners *Throttle
	// Bulk makes large writes yield to the small ones of all groups that share it. Default: they do not.
	Bulk *bulk.Gate
	// Forwarded handles the requests that replicas send with Forward, while this replica leads. Default: the group
	// refuses them.
	Forwarded func(ctx context.Context, request []byte) error
	// Compact makes the group trim its log with every snapshot. Only the entries after the previous snapshot stay. It
	// is for state machines whose log nobody reads, such as the catalog. Default: false; only retention deletes
	// entries.
	Compact bool
	// Leadership is called when this node begins to lead and when it stops. When it begins, the
	// node has applied everything that was committed before. The calls alternate and come from
	// one goroutine. Leadership must not block, and must not call Propose, Barrier or Stop.
	Leadership func(leading bool, term storage.Term)
	// ReadersWait reports whether a reader waits on this replica for the next commit. If none does, a follower may
	// learn of a commit up to 10 ms late, which saves messages. It must not block. Default: readers always wait.
	ReadersWait func() bool
	// Observer receives measurements of the group. Default: none.
	Observer Observer

	// HeartbeatTimeout is how long a follower waits for its leader before it starts an election. raft adds a random
	// time of up to as much again. Default 2 s. On a node without peers, HeartbeatTimeout, ElectionTimeout and
	// LeaderLease default to one hour.
	HeartbeatTimeout time.Duration
	// ElectionTimeout is how long an election may take before the next one starts. Default 2 s; at least
	// HeartbeatTimeout. It grows while votes are slow (group_timers.go).
	ElectionTimeout time.Duration
	// CommitTimeout is how often an idle leader sends an append to each follower. With it the leader notices a follower
	// that has lost entries. Default 1 s. A shorter time costs CPU in every group.
	CommitTimeout time.Duration
	// LeaderLease is how long a leader continues without contact to a majority. The default and the maximum is
	// HeartbeatTimeout. During a slow sync, a follower answers heartbeats after a quarter of it. With 3 s or more, an
	// idle group sends no heartbeats: it relies on the connections between its nodes.
	LeaderLease time.Duration
	// MaxAppendEntries is the length of the queue in front of raft, and the largest number of entries in the first
	// append to a follower. Default 32; from 16 to 1024. raft allocates that many pointers for every append.
	MaxAppendEntries int
	// DiskStall is how long one write may run before this node stops sending heartbeats. Default 5 s.
	DiskStall time.Duration

	rule  entryRule    // decides how many records an entry holds; default commandRule
	ready func(*Group) // called before any other goroutine learns of the group
	// wrote is called when entries are durable, with the leader's round trip to a majority, or 0. It must not block.
	wrote func(logs []*hraft.Log, roundTrip time.Duration)
}

func (c GroupConfig) withDefaults() GroupConfig {
	setDefault := func(d *time.Duration, v time.Duration) {
		if *d == 0 {
			*d = v
		}
	}
	if c.Peers == nil {
		c.Peers = NoPeers{}
	}
	if c.noPeers() {
		setDefault(&c.HeartbeatTimeout, singleTimeout)
	}
	setDefault(&c.HeartbeatTimeout, 2*time.Second)
	setDefault(&c.ElectionTimeout, max(2*time.Second, c.HeartbeatTimeout))
	setDefault(&c.CommitTimeout, time.Second)
	setDefault(&c.LeaderLease, c.HeartbeatTimeout)
	setDefault(&c.DiskStall, defaultDiskStall)
	if c.MaxAppendEntries == 0 {
		c.MaxAppendEntries = 32
	}
	if c.Logger == nil {
		c.Logger = zap.NewNop()
	}
	if c.Leadership == nil {
		c.Leadership = func(bool, storage.Term) {}
	}
	if c.Joining == nil {
		c.Joining = func() bool { return false }
	}
	if c.Holders == nil {
		c.Holders = allMembers
	}
	if c.GoodCopy == nil {
		c.GoodCopy = func(from, _ storage.Offset) storage.Offset { return from }
	}
	if c.Room == nil {
		c.Room = func(int64) bool { return true }
	}
	if c.Full == nil {
		c.Full = func() bool { return false }
	}
	if c.Damaged == nil {
		c.Damaged = func(*storage.CorruptError) {}
	}
	if len(c.Voters) == 0 {
		c.Voters = []ServerID{c.Server}
	}
	if c.rule == nil {
		c.rule = commandRule{}
	}
	return c
}

// singleTimeout is the timeout of groups with a single server. Such a leader has nobody to wait for. With short timers
// it would wake up once in each lease, in every group, only to find that it still has itself (1,000 idle streams: 9 %
// of a core).
const singleTimeout = time.Hour

// Validate returns an error for every invalid field.
func (c GroupConfig) Validate() error {
	var errs []error
	must := func(ok bool, what string) {
		if !ok {
			errs = append(errs, errors.New("raft: "+what))
		}
	}
	must(c.Server != "" && len(c.Server) <= ballots.MaxCandidate, "Server must have 1 to 255 bytes")
	must(c.Log != nil, "Log is required")
	must(c.Stable != nil, "Stable is required")
	must(c.Machine != nil, "Machine is required")
	must(c.Fatal != nil, "Fatal is required")
	c = c.withDefaults()
	must(c.Join || slices.Contains(c.Voters, c.Server), "Voters must name Server")
	must(c.MaxAppendEntries >= minAppendEntries && c.MaxAppendEntries <= rpc.MaxAppendEntries,
		"MaxAppendEntries must be 16 to 1024")
	must(c.ElectionTimeout >= c.HeartbeatTimeout, "ElectionTimeout must not be below HeartbeatTimeout")
	must(c.LeaderLease <= c.HeartbeatTimeout, "LeaderLease must not exceed HeartbeatTimeout")
	must(min(c.HeartbeatTimeout, c.LeaderLease) >= 5*time.Millisecond,
		"HeartbeatTimeout and LeaderLease must be at least 5 ms")
	must(c.CommitTimeout >= time.Millisecond, "CommitTimeout must be at least 1 ms")
	must(c.DiskStall > 0, "DiskStall must be positive")
	return errors.Join(errs...)
}

// Some places in the queue in front of raft are reserved: for the entries that a partition has in flight, and for the
// barrier. Propose never uses them. So sending to that queue never blocks (see Group.submit).
const (
	reservedSlots    = 8
	minAppendEntries = 2 * reservedSlots
)

// raftConfig returns the configuration for hashicorp/raft.
func (c *GroupConfig) raftConfig(notify chan<- bool, single bool) *hraft.Config {
	conf := hraft.DefaultConfig()
	conf.LocalID = hraft.ServerID(c.Server)
	conf.HeartbeatTimeout = c.HeartbeatTimeout
	conf.ElectionTimeout = c.ElectionTimeout
	conf.CommitTimeout = c.CommitTimeout
	conf.LeaderLeaseTimeout = c.LeaderLease
	if single && !c.noPeers() {
		conf.HeartbeatTimeout = singleTimeout
		conf.ElectionTimeout = singleTimeout
		conf.LeaderLeaseTimeout = singleTimeout
	}
	conf.MaxAppendEntries = c.MaxAppendEntries
	conf.BatchApplyCh = true           // a buffered queue, which submit needs
	conf.ShutdownOnRemove = false      // raft must not stop by itself when this server is removed
	conf.TrailingLogs = math.MaxUint64 // raft must never delete entries: retention does that
	conf.SnapshotThreshold = math.MaxUint64
	// raft would count entries to schedule snapshots. The group takes one with each new segment instead.
	conf.SnapshotInterval = 24 * time.Hour
	conf.PreVoteDisabled = false
	conf.NoLegacyTelemetry = true
	conf.NotifyCh = notify
	conf.Logger = hclogger.New(c.Logger.WithLazy(zap.Uint64("group", c.ID)))
	return conf
}
