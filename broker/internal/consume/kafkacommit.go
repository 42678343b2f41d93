package consume

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// This file fetches, commits and removes the offsets of Kafka groups at the leader of a partition. kafkaoffsets.go
// sends the requests.

// offsetAction is what an offsetsRequest does. Nodes send these numbers.
type offsetAction uint8

// The actions.
const (
	fetchOffset  offsetAction = 1
	commitOffset offsetAction = 2
	removeOffset offsetAction = 3
)

// offsetsRequest asks a node about one consumer, in partitions that the node leads.
type offsetsRequest struct {
	Name   string
	Action offsetAction
	Alone  bool   `json:",omitempty"` // the client that commits is in no group
	Fence  string `json:",omitempty"` // identifies the generation of the group; see kafkafence.go
	Number uint64 `json:",omitempty"` // orders the requests of that generation
	Stamp  Stamp  `json:",omitzero"`  // the version of the catalog that the leader must have
	Parts  []offsetRequest
}

// offsetRequest is the part of an offsetsRequest for one partition.
type offsetRequest struct {
	Stream    uint64
	Partition uint32
	Offset    uint64   `json:",omitempty"`
	Metadata  []byte   `json:",omitempty"`
	Reads     []string `json:",omitempty"` // the subjects of the stream
	Ticket    uint64   `json:",omitempty"` // from the last answer

	// Judged is the scope (the subjects of a consumer) for which the sender has authorized the client. It is nil if the
	// client may create the consumer. The leader changes nothing if its consumer has another scope.
	Judged *scope.Consumer `json:",omitempty"`
}

// offsetAnswer answers an offsetRequest.
type offsetAnswer struct {
	Has      *scope.Consumer `json:",omitempty"` // the consumer's scope before the request; nil: there is none
	Offset   uint64          `json:",omitempty"`
	Metadata []byte          `json:",omitempty"`
	Done     bool            `json:",omitempty"` // false without Err: Has differs from Judged, or there is a Ticket
	Ticket   uint64          `json:",omitempty"` // the sender must confirm the generation, and ask again with this
	Changed  string          `json:",omitempty"` // what a commit has changed besides the offset, for the audit log
	Err      *wire.Error     `json:",omitempty"`
}

// lacksPartition reports whether the node does not know the partition, perhaps because its catalog is behind.
func (a *offsetAnswer) lacksPartition() bool {
	if a.Err == nil {
		return false
	}
	return a.Err.Code == wire.CodeUnknownStream || a.Err.Code == wire.CodeUnknownPart
}

// maxMetadataBytes is the limit of the metadata of a commit.
const maxMetadataBytes = 4 << 10

// offsetsAtOnce is how many partitions a node handles concurrently for one request.
const offsetsAtOnce = 64

// offsetsHere serves an offsetsRequest, with one answer for each of its parts.
func (cs *Consumers) offsetsHere(ctx context.Context, r offsetsRequest) ([]offsetAnswer, error) {
	if err := cs.CatchUp(ctx, r.Stamp); err != nil {
		return nil, err
	}
	answers := make([]offsetAnswer, len(r.Parts))
	var all errgroup.Group
	all.SetLimit(offsetsAtOnce)
	for i := range r.Parts {
		all.Go(func() error {
			p, err := cs.replicas.FindLed(r.Parts[i].Stream, r.Parts[i].Partition)
			if err == nil {
				err = cs.Guarded(func() error { return Of(p).answerOffset(ctx, &r, &r.Parts[i], &answers[i]) })
			}
			if err != nil {
				answers[i].Err = cs.WireError(err)
			}
			return nil
		})
	}
	return answers, all.Wait()
}

// answerOffset does what a request asks of this partition. A fetch stores nothing, so a majority first confirms that
// this node still leads.
func (p *Partition) answerOffset(ctx context.Context, r *offsetsRequest, q *offsetRequest, answer *offsetAnswer) error {
	if err := p.AwaitCatalog(ctx, r.Name); err != nil {
		return p.part.NotLeader()
	}
	if r.Action == fetchOffset {
		if err := p.part.Confirm(ctx); err != nil {
			return err
		}
	} else {
		if err := p.storeIfUnmoved(r.Name); err != nil {
			return err
		}
		// The lock on the name keeps other requests from changing the consumer between the decision and the command.
		defer p.Claim(r.Name)()
	}
	p.mu.Lock()
	c := p.state.Consumer(r.Name)
	err := p.decideOffsetLocked(r, q, answer)
	defined := c != nil && c.Definition != 0
	needsOtherSettings := r.Action == commitOffset && defined && !fitsCommit(&c.Config, q.Reads)
	p.mu.Unlock()
	if err != nil || r.Action == fetchOffset || !answer.Done {
		return err
	}
	if needsOtherSettings {
		answer.Changed, err = p.node.Definer.FitKafka(ctx, r.Name, p.part.Stream())
		if err != nil {
			return err
		}
	}
	var refused error
	// p.mu was released since the decision, so the command checks again what members, the catalog or an election may
	// have changed.
	err = p.Command(func(*consumers.Commands) {
		switch c := p.state.Consumer(r.Name); {
		case p.groups[r.Name] != nil: // a member has joined meanwhile
			refused = errTaken(r.Name)
		case p.part.Stream().Frozen():
			refused = p.part.Stream().RefusesConsumers()
		case r.Action == removeOffset && c == nil: // nothing to remove
		case p.fences[r.Name].holder != r.Fence: // an election, a seek or a removal has cleared the fence
			refused = p.part.NotLeader()
		case p.overtakenLocked(r): // a later commit is stored already
		case r.Action == commitOffset:
			answer.Changed = p.commitOffsetLocked(r.Name, r.Alone, c, q, answer.Changed)
		default:
			p.removeOffsetLocked(c)
		}
	})
	p.mu.Lock()
	defer p.mu.Unlock()
	p.syncNameLocked(r.Name)
	err = cmp.Or(err, refused)
	if err == nil && p.fences[r.Name].holder == r.Fence {
		// Record the request's number only now that it is stored, so that a failed commit overtakes no other.
		p.fenceLocked(r.Name, r.Fence, r.Number)
	}
	return err
}

// decideOffsetLocked checks a request against the consumer, and fills in the answer. That completes a fetch. For a
// commit or a removal, answer.Done says that the caller may store it.
func (p *Partition) decideOffsetLocked(r *offsetsRequest, q *offsetRequest, answer *offsetAnswer) error {
	st := p.part.Stream()
	c := p.consumerLocked(r.Name)
	answer.Has = storedScope(st, c)
	otherKind := c != nil && c.Config.Kind != wire.KindPositions
	isNATS := c != nil && ofNATS(st, c)
	changesUnderMembers := r.Action != fetchOffset && p.groups[r.Name] != nil
	switch {
	case !p.leads, c == nil && p.inheriting:
		// A new partition may still get the group from partition 0, so "no such consumer" would be a wrong answer.
		return p.part.NotLeader()
	case st.RefusesConsumers() != nil:
		return st.RefusesConsumers()
	case otherKind, isNATS, changesUnderMembers:
		return errTaken(r.Name)
	case c != nil && !c.Committed && !env.CoversFilters(c.Config.Filters, st.AllSubjects()):
		// A commit would widen the filters, and so lock out the consumer's applications.
		return &wire.Error{Code: wire.CodeConsumerExists, Message: fmt.Sprintf(
			"The consumer %s reads only %q, and a Kafka group reads all of %s. "+
				"Choose another group.id, or join the consumer once with a native client whose filter covers the stream.",
			r.Name, c.Config.Filters, st.Name)}
	case r.Action == fetchOffset:
		answer.Done = true
		if c != nil {
			answer.Offset = c.Floor
			answer.Metadata = []byte(c.Metadata)
		}
		return nil
	case r.Action == removeOffset && c == nil:
		answer.Done = true
		return nil
	}
	// The sender has checked the client's permissions against q.Judged. That check counts only if the consumer is still
	// the same: missing as before, or with the same scope.
	authorized := q.Judged == nil
	if c != nil {
		authorized = q.Judged != nil && q.Judged.Equal(*answer.Has)
	}
	answer.Ticket = p.ticketLocked(r, q)
	answer.Done = authorized && answer.Ticket == 0
	if !answer.Done {
		return nil
	}
	p.fenceLocked(r.Name, r.Fence, 0)
	if r.Action == commitOffset {
		p.noteCommitLocked(r.Name, r.Alone)
	}
	return nil
}

// errTaken refuses a Kafka client because other clients use the consumer with this name.
func errTaken(name string) error {
	return &wire.Error{Code: wire.CodeConsumerExists, Message: fmt.Sprintf(
		"Tidewire's own clients use the consumer %s. Choose another group.id.", name)}
}

// fitsCommit reports whether the settings of a consumer suit a Kafka client. Such a client reads the whole stream, and
// is no member that would keep the consumer from expiring.
func fitsCommit(c *wire.ConsumerConfig, reads []string) bool {
	return c.Expire == 0 && env.CoversFilters(c.Filters, reads)
}

// commitOffsetLocked adds the commands of a commit. c is nil if the consumer is new. alone says that the client is not
// a member of the group. changed describes what the catalog has changed for this commit.
//
// It returns text for the audit log: the settings that change, and a rewind by a client outside any group, which is how
// operators reset offsets.
func (p *Partition) commitOffsetLocked(name string, alone bool, c *consumers.Consumer, q *offsetRequest,
	changed string) string {
	localMisfit := c != nil && c.Definition == 0 && !fitsCommit(&c.Config, q.Reads)
	if c == nil || localMisfit {
		config := wire.ConsumerConfig{Kind: wire.KindPositions, Filters: q.Reads}
		p.commands.Configure(name, q.Offset, &config)
		if c != nil {
			changed = Differences(&c.Config, &config)
		}
	}
	if start := uint64(p.part.Raft.LogStart()); c != nil && q.Offset >= start {
		// The commit moves the consumer past the records that retention has deleted, so count them now.
		p.countLostOnMoveLocked(c, start)
	}
	// A rewind is a seek, which gives the consumer a new ID. Other code relies on a consumer with one ID never needing
	// a processed record again.
	if c != nil && q.Offset < c.Floor {
		p.commands.Seek(c.ID, q.Offset)
		p.countRewind(c, q.Offset)
		if alone {
			changed = strings.TrimSuffix(fmt.Sprintf("offset %d back to %d, %s", c.Floor, q.Offset, changed), ", ")
		}
	}
	p.commands.Commit(name, q.Offset, string(q.Metadata))
	return changed
}

// lastCommit is the last commit of a consumer at this leader, also if it changed nothing.
type lastCommit struct {
	at    time.Time
	alone bool // its client was in no group
}

const (
	// standaloneMember stands for the clients that commit without a group, among the members of a consumer.
	standaloneMember = "(Kafka)"
	// standaloneMemberTime is for how long after a commit such a client counts as a member.
	standaloneMemberTime = time.Minute
)

func (p *Partition) noteCommitLocked(name string, alone bool) {
	if p.commits == nil {
		p.commits = make(map[string]lastCommit)
	}
	p.node.idleKafkaGroups.use(time.Now(), name)
	p.commits[name] = lastCommit{at: time.Now(), alone: alone}
}

// forgetCommitsLocked drops old entries of p.commits and p.fences.
func (p *Partition) forgetCommitsLocked(now time.Time) {
	maps.DeleteFunc(p.commits, func(_ string, c lastCommit) bool { return now.Sub(c.at) > standaloneMemberTime })
	maps.DeleteFunc(p.fences, func(_ string, f fence) bool { return now.Sub(f.since) > fenceTime })
}

// describeCommitLocked adds what the last commit says about the clients of a consumer. The members of a group may be on
// their way to a new coordinator.
func (p *Partition) describeCommitLocked(s *State) {
	switch last, ok := p.commits[s.Name]; {
	case !ok:
	case !last.alone:
		s.Rejoining = s.Rejoining || time.Since(last.at) < rejoinWithin
	case len(s.Members) == 0 && time.Since(last.at) < standaloneMemberTime:
		s.Members = []string{standaloneMember}
	}
}
