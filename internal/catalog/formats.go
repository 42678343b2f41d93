package catalog

import (
	"context"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/raft"
)

// Formats of commands and snapshots. This version reads all of them.
//
//   - 1: create, delete and purge streams, reserve producer ids
//   - 2: update and undelete streams, conditions, remembered requests
//   - 3: purged streams whose data still exist, skipped ids
//   - 4: nodes and replicas
//   - 5: rules of access and tokens
//   - 6: streams that keep the newest records of each key; consumers and ids of records in partitions
//   - 7: replicas that move, nodes that leave, streams that get more partitions or other numbers of replicas
//   - 8: streams that are being restored from a backup, notes on streams
//   - 9: new partitions that avoid nodes which are down; recovery from one node; what is listed below
//   - 10: sealed streams, streams that lose subjects, mirrors; what is listed below
//   - 11: quotas, revoked certificates; what is listed below
//   - 12: the autopilot, new partitions that are spread over zones
//   - 13: streams that remember ids for longer; what is listed below
//   - 14 to 21: what is listed below
//
// A node stops when it reads an entry whose format it does not know. So each command is written in the lowest format that can
// express it, and a change is refused while a node does not read its format (State.writable). A state has the highest format of its
// commands. Formats up to 20 begin with their first use. Later ones begin only with Catalog.Upgrade.
const (
	commandFormat = 21 // the newest
	clusterFormat = 4  // the lowest format of a snapshot: all nodes of a cluster read it
)

// The formats since which nodes read certain data outside the catalog. A node must ask State.AllRead before it writes such data.
const (
	FormatConsumers = 6 // consumers and queues in partitions
	FormatIDs       = 6 // ids of records
	FormatGateways  = 6 // clients of one node's gateway that connect to another node
	FormatErasures  = 7 // erasures of single records
	FormatNATS      = 8 // requests of NATS clients that another node passes on
	FormatRedrive   = 7 // requests that publish dead letters again
	FormatRestore   = 8 // streams that are being restored, and their records

	FormatLosses      = 9 // what consumers have lost to retention
	FormatHolders     = 9 // every leader notes which member has a partition
	FormatLetterParts = 9 // dead letters in two parts
	FormatReject      = 9 // requests that make a record of a queue a dead letter

	FormatMirror        = 10 // streams that follow another one
	FormatSeal          = 10 // sealed streams, and streams that have lost subjects
	FormatRemovals      = 10 // records that are removed by their offsets
	FormatConsumerNotes = 10 // what a door notes with a consumer
	FormatIDWindow      = 10 // partitions that remember ids for longer than usual

	FormatTeams = 11 // quotas, revoked certificates, and rules for a subject with all below it

	FormatAutopilot = 12 // the autopilot, moves that are given up, and new partitions that are spread over zones

	FormatDelays = 13 // queues obey the delays of records; Stream.IDWindow

	FormatCommits = 14 // offsets that clients commit without being members

	FormatAges = 15 // age marks in partitions whose time is ahead of the clock

	FormatBackups = 16 // consumers in backups, and erasures of which later backups learn

	FormatRecovery = 16 // recovered partitions and known losses

	FormatWAL = 17 // the write-ahead log of a node that runs or has crashed

	FormatKafka = 18 // settings of Kafka topics that nodes enforce, empty keys, timestamps of chunks, and Kafka groups in the catalog

	FormatPauses = 19 // paused consumers

	FormatStarts = 20 // the time at which a consumer starts

	FormatUpgrade = 21 // all that is new in version 0.3.0

	FormatLarge = FormatUpgrade // large batches, and Stream.RecordLimit

	FormatStandby = FormatUpgrade // standby and read-only streams, forks, reports of mirrors, and fences in partitions

	FormatIssuers = FormatUpgrade // identities with groups

	FormatRateLimits = FormatUpgrade // Stream.RateLimit, and the rate limits of the autopilot
)

// FormatKnownLosses is the format since which the catalog has Partition.Losses and Partition.Recovery.
const FormatKnownLosses = 16

// formatMoves is the newest format of the first version with which moves are safe. In older versions, a replica that
// returns to a node can elect a second leader, or follow one that was removed.
const formatMoves = 16

// formatDown is the format since which a command can name nodes that are down.
const formatDown = 9

// FormatTiering is the format since which nodes know streams whose old records are in an object store.
const FormatTiering = 8

// The range of CatalogConfig.MaxFormat.
const (
	LeastMaxFormat = 8
	NewestFormat   = commandFormat
)

// releases are the earlier builds of the changelog, newest first, with the newest format that each reads.
var releases = []Release{{"0.2.0", 20}, {"c5d472e", 14}, {"eb67400", LeastMaxFormat}}

// format returns the lowest format that can express the command.
func (c *command) format() int {
	format := max(opFormat[c.Op], c.uses)
	if c.ETag != "" || c.Force || c.Request != nil {
		format = max(format, 2)
	}
	if c.Create != nil && c.Create.Replicas != 1 {
		format = max(format, 4)
	}
	if c.Create != nil && c.Create.KeepLatest != 0 {
		format = max(format, 6)
	}
	if c.Update != nil && (c.Update.Replicas != nil || c.Update.Partitions != nil || c.Update.KeepLatest != nil) {
		format = max(format, 7)
	}
	if c.Create != nil && (c.Create.Restoring || len(c.Create.Notes) > 0) || c.Update != nil && (c.Update.Restored || len(c.Update.Notes) > 0) {
		format = max(format, 8)
	}
	if c.Create != nil && c.Create.Tiering != nil || c.Update != nil && c.Update.Tiering != nil {
		format = max(format, FormatTiering)
	}
	if c.Create != nil && len(c.Create.Former) > 0 || c.Update != nil && (c.Update.Seal || c.Update.RemoveSubjects || len(c.Update.Former) > 0) {
		format = max(format, FormatSeal)
	}
	if c.Create != nil && c.Create.Mirror != nil {
		format = max(format, c.Create.Mirror.format())
	}
	if c.Update != nil && c.Update.changesRole() {
		format = max(format, FormatStandby)
	}
	if c.Revoke != nil || slices.ContainsFunc(c.Rules, func(r auth.Rule) bool { return len(r.Filters()) > 1 }) {
		format = max(format, FormatTeams)
	}
	if c.ByIssuer {
		format = max(format, FormatIssuers)
	}
	if len(c.Down) > 0 {
		format = max(format, formatDown)
	}
	if len(c.Zones) > 0 {
		format = max(format, FormatAutopilot)
	}
	if c.Create != nil && c.Create.IDWindow != 0 || c.Update != nil && c.Update.IDWindow != nil {
		format = max(format, FormatDelays)
	}
	if c.Update != nil && (c.Update.Compact || c.Update.Uncompact) {
		format = max(format, FormatUpgrade)
	}
	// Before this format, no stream has a limit that an update to 0 would remove.
	if c.Create != nil && c.Create.RecordLimit != 0 || c.Update != nil && c.Update.RecordLimit != nil && *c.Update.RecordLimit != 0 {
		format = max(format, FormatLarge)
	}
	setsRate := c.Create != nil && c.Create.RateLimit != 0 || c.Update != nil && c.Update.RateLimit != nil && *c.Update.RateLimit != 0
	if setsRate || c.Action != nil && c.Action.Stream != 0 {
		format = max(format, FormatRateLimits)
	}
	return format
}

// AllRead returns nil if the cluster may use the given format. Otherwise its *NodeError, with ErrUnsupported, names the node to
// upgrade, the setting to remove or the command to run. It is cheap once the cluster uses the format (Catalog.Use).
func (s *State) AllRead(format int) error {
	if format <= s.Format {
		return nil
	}
	return s.writable(format)
}

// Reads returns an error, as AllRead does, if the node at this address does not read the format.
func (s *State) Reads(address string, format int) error {
	if n := s.nodeAt(address); n != nil && n.announced() && n.Knows() < format {
		return n.tooOld()
	}
	return nil
}

// Uses reports whether the cluster uses the format already. Nodes that cannot read it can then neither join nor return.
//
// Catalog.Upgrade is no use of the earlier formats. So a node can still skip the work for a feature that nobody has used:
// without FormatPauses, a new consumer need not wait for a stream that is down, to learn whether it is paused there.
func (s *State) Uses(format int) bool {
	if format < FormatUpgrade && s.Format >= FormatUpgrade {
		return format <= s.EarlierFormat
	}
	return format <= s.Format
}

// noteFormat records the format of a command in a state that is not published yet.
func (s *State) noteFormat(format int) {
	lower, higher := min(s.Format, format), max(s.Format, format)
	s.Format = higher
	if lower < FormatUpgrade && higher >= FormatUpgrade {
		s.EarlierFormat = max(s.EarlierFormat, lower)
	}
}

// writable is readable, but it also refuses a format that only Catalog.Upgrade may begin.
func (s *State) writable(format int) error {
	err := s.readable(format)
	switch {
	case format < FormatUpgrade || s.Uses(format):
		return err
	case err != nil:
		return &NodeError{reason: ErrUnsupported, Detail: err.Error() + "; then run `tidewire cluster upgrade`"}
	}
	return &NodeError{reason: ErrUnsupported, Detail: fmt.Sprintf(
		"this needs data format %d: begin it with `tidewire cluster upgrade`, after which no rollback is possible", format)}
}

// refuseFormat returns an error if the cluster may not store cmd yet.
func (s *State) refuseFormat(cmd *command) error {
	if cmd.Op == opUpgrade {
		return s.readable(cmd.Format)
	}
	return s.writable(cmd.Format)
}

// readable returns an error if some node does not read the given format, or holds it back.
func (s *State) readable(format int) error {
	if s.maxFormat != 0 && s.maxFormat < format && s.Format < format { // a lone node is no member
		return heldBack(format, s.maxFormat, "this node")
	}
	for _, n := range s.members() {
		switch {
		case n.Knows() < format:
			return n.tooOld()
		case n.Formats < format && s.Format < format:
			return heldBack(format, n.Formats, fmt.Sprint("node ", n.ID))
		}
	}
	return nil
}

func (n *Node) tooOld() error {
	at := ""
	if n.Address != "" {
		at = " (" + n.Address + ")"
	}
	return &NodeError{n.ID, n.Incarnation, "its version of Tidewire is too old for this: upgrade that node first" + at, ErrUnsupported}
}

// Use makes the catalog keep out all nodes that cannot read the given format, because the cluster begins to use it.
//
// Errors: those of State.AllRead and of package raft.
func (c *Catalog) Use(ctx context.Context, format int) error {
	if c.State().Uses(format) {
		return nil
	}
	// A lease of no ids changes nothing but the format of the state. Every version knows leases.
	_, err := c.propose(ctx, command{Op: opLease, uses: format})
	return err
}

// Upgrade begins NewestFormat, which ends the rollback. It goes by what each node has last announced. It is idempotent.
//
// Errors: *NodeError with ErrUnsupported if a node is too old or holds the format back; errors of package raft.
func (c *Catalog) Upgrade(ctx context.Context, options ...Option) error {
	if c.State().Uses(NewestFormat) {
		return nil
	}
	_, err := c.propose(ctx, command{Op: opUpgrade, uses: NewestFormat}, options...)
	return err
}

// refuseOlder returns an error if cmd announces a node that cannot read what the cluster uses. Only the leader calls it: the result of a
// command must be the same in all versions.
func (s *State) refuseOlder(cmd *command) error {
	if cmd.Op == opAnnounce && cmd.Member != nil && cmd.Member.Knows() < s.Format {
		return fmt.Errorf("%w: the cluster uses features that the version of Tidewire on node %d.%d does not know: start that node with the version of the others",
			raft.ErrRefused, cmd.Member.ID, cmd.Member.Incarnation)
	}
	return nil
}
