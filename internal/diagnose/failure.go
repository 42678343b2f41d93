package diagnose

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/proto/wire"
)

// Each node counts the failures of the last FailureWindow by their Cause, in steps of FailureStep. The examination sums
// these counters over the nodes (failureSum), and reports the failures that keep occurring.

// The kinds of failures that nodes count. They are label values of tidewire_failures_total.
const (
	Refused      = "refused"       // a request or a connection of a client
	Redelivered  = "redelivered"   // a record of a queue
	DeadLettered = "dead_lettered" // a record of a queue
	Dropped      = "dropped"       // a record of a queue without dead letters
	Deduplicated = "deduplicated"  // a record with the message id of an earlier one
	Rebalanced   = "rebalanced"    // a member has left a consumer group
	Exhausted    = "exhausted"     // a memory budget, which the reason names
	Background   = "background"    // an attempt of the task that the reason names
	ClientLost   = "client_lost"   // a connection has timed out; Cause.Client is the host
	PeerFailed   = "peer_failed"   // another node exits with the error that the reason names
	LinkLost     = "link_lost"     // the connection to another node

	PublishDropped = "publish_dropped" // an unacknowledged record that a node has held for a stalled partition
	Throttled      = "throttled"       // a batch has had to wait for the rate limit of its stream
)

// Only findings use these kinds. Most also occur in normal work, so the metric leaves them out.
const (
	AckLimit    = "ack_limit"    // a NATS consumer is at its max_ack_pending, which Failure.Words has
	Conflict    = "conflict"     // the condition of a publish does not hold
	Rewound     = "rewound"      // the offset of a consumer has moved far back in a partition
	ClientReset = "client_reset" // a connection has ended abruptly; Cause.Client is the host
	ClientSlow  = "client_slow"  // a connection is lossy or congested; Cause.Client is the host
	Matched     = "matched"      // a sampled record matches the filter of a consumer
	Unmatched   = "unmatched"    // it matches none; Failure.Words is its subject
	ReaderLags  = "reader_lags"  // messages wait for a NATS client
	JoinsAsNew  = "joins_as_new" // a node without data, at the address of a member, could not join
	ShortLived  = "short_lived"  // a connection has ended within FailureStep; Cause.Client is the host
)

// The reasons of a rebalance.
const (
	MemberLost     = "member_lost"     // its connection or its session has ended
	MemberReplaced = "member_replaced" // another one has joined with its name or instance id
	MemberLeft     = "member_left"
	LastMemberLeft = "last_member_left"
)

const (
	// FailureStep is the time that one element of Failure.Counts covers.
	FailureStep = 10 * time.Second
	// FailureWindow is the time that all of them cover.
	FailureWindow = 15 * time.Minute

	// repeatedSteps is the number of steps in which a failure must occur to count as more than one incident.
	repeatedSteps = 3
	// minQuietTime is how long a failure must not occur before it counts as over.
	minQuietTime = 30 * time.Second
)

// Cause is the key by which nodes count failures: failures with equal causes share one counter.
type Cause struct {
	Kind   string `json:"kind"`
	Reason string `json:"reason,omitempty"` // one of a few values

	Protocol string `json:"protocol,omitempty"`
	User     string `json:"user,omitempty"`
	Client   string `json:"client,omitempty"` // the name that the client gives itself
	Code     string `json:"code,omitempty"`   // that the client got, if its protocol has other codes than Reason
	Topic    string `json:"topic,omitempty"`  // that a Kafka client expected the node to create

	Stream   uint64 `json:"stream,omitempty"`
	Consumer string `json:"consumer,omitempty"`
	Peer     uint64 `json:"peer,omitempty"`

	// About is what a refusal concerns. Other kinds have at most a Detail. It has only what all occurrences share.
	About wire.About `json:"about,omitzero"`
	// SomeSubjects says that the refusals concern too many subjects to name, but not the whole stream.
	SomeSubjects bool `json:"some_subjects,omitempty"`
}

// Failure is what a node has counted for one cause.
type Failure struct {
	Cause

	// These describe the last occurrence.
	Host    netip.Addr `json:"host,omitzero"`
	Words   string     `json:"words,omitempty"`   // text to print, by kind: an error, a member's name, a budget's purpose
	Member  string     `json:"member,omitempty"`  // that has left its group
	Filters []string   `json:"filters,omitempty"` // Words may quote a record with such a subject

	Session time.Duration `json:"session,omitempty"` // the session timeout of a Kafka member

	Stored int64 `json:"stored,omitempty"` // when the oldest dropped record was stored, in Unix ms; 0: not known

	Total  uint64        `json:"total"`            // also from before the window
	Counts []uint64      `json:"counts,omitempty"` // for each FailureStep, the newest first
	Ago    time.Duration `json:"ago"`              // since the last occurrence
}

// failureSum is the sum of failures over several nodes. Its descriptive fields are those of the newest failure. The
// zero value has no failures.
type failureSum struct {
	Failure
	nodes []uint64
}

func (t *failureSum) add(f *Failure, node uint64) {
	if t.Total == 0 || f.Ago < t.Ago {
		t.Cause = f.Cause
		t.Host = f.Host
		t.Session = f.Session
		t.Words = cmp.Or(f.Words, t.Words)
		t.Ago = f.Ago
		t.Member = f.Member
	}
	t.Words = cmp.Or(t.Words, f.Words)
	t.Total += f.Total
	t.Counts = append(t.Counts, make([]uint64, max(len(f.Counts)-len(t.Counts), 0))...)
	for i, count := range f.Counts {
		t.Counts[i] += count
	}
	if !slices.Contains(t.nodes, node) {
		t.nodes = append(t.nodes, node)
	}
}

// countInLast returns the number of failures in the last d.
func (t *failureSum) countInLast(d time.Duration) (sum uint64) {
	for _, count := range t.Counts[:min(len(t.Counts), int(d/FailureStep))] {
		sum += count
	}
	return sum
}

// steps returns the indexes of the steps that have failures, the newest first.
func (t *failureSum) steps() (all []int) {
	for i, count := range t.Counts {
		if count > 0 {
			all = append(all, i)
		}
	}
	return all
}

// repeats reports whether the failure has occurred in at least n steps, and is not over. A failure counts as over
// when it has not occurred for twice its recent interval. So a client that fails every few minutes is reported all the
// time, and a fix shows soon.
func (t *failureSum) repeats(n int) bool {
	steps := t.steps()
	if len(steps) < n {
		return false
	}
	interval := time.Duration(steps[n-1]-steps[0]) * FailureStep / time.Duration(n-1)
	return t.Ago < max(minQuietTime, 2*interval)
}

// isOngoing reports whether the failure is more than one incident, and is not over.
func (t *failureSum) isOngoing() bool { return t.repeats(repeatedSteps) }

// describePeriod returns a phrase that says when the failures occurred, such as "in the last 2m, last 5s ago".
func (t *failureSum) describePeriod() string {
	return fmt.Sprintf("in the last %s, last %s ago",
		prose.Roughly(time.Duration(len(t.Counts))*FailureStep), prose.Roughly(t.Ago))
}

// nodeNames returns a phrase that names the nodes with these failures.
func (t *failureSum) nodeNames() string { return prose.Nodes(t.nodes) }

// byCause is the grouping for sumFailures that keeps all causes apart.
func byCause(c Cause) Cause { return c }

// sumFailures sums the failures of one kind over the nodes. group says which failures go into the same sum: those for
// whose causes it returns the same value. The sum with the most recent failure comes first.
func sumFailures(nodes []*Node, kind string, group func(Cause) Cause) (all []*failureSum) {
	by := make(map[Cause]*failureSum)
	for _, n := range nodes {
		for i := range n.Failures {
			if f := &n.Failures[i]; f.Kind == kind {
				key := group(f.Cause)
				if by[key] == nil {
					by[key] = new(failureSum)
					all = append(all, by[key])
				}
				by[key].add(f, n.Id)
			}
		}
	}
	slices.SortStableFunc(all, func(a, b *failureSum) int { return cmp.Compare(a.Ago, b.Ago) })
	return all
}

// has reports whether there is a finding of one of the kinds.
func (all Findings) has(kinds ...string) bool {
	return slices.ContainsFunc(all, func(f Finding) bool { return slices.Contains(kinds, f.Kind) })
}
