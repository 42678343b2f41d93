package applyplan

import (
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/internal/auth"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Action is what a step does.
type Action string

// The actions.
const (
	Create Action = "create"
	Change Action = "change"
	Remove Action = "remove"
)

// Step creates, changes or removes one thing. Only the fields of its kind are set.
type Step struct {
	Action Action
	Thing
	Differences []Difference // empty for Remove, and for a rule

	Stream, OldStream *adminv1.Stream
	Mask              []string // for Change: the update mask, with the fields of Stream or Consumer to set
	Follows           bool     // Stream takes over a subject that an earlier step frees
	Consumers         []string // for Remove: the consumers that have offsets in OldStream

	// The fields for consumers. Several consumers can have the same name if they read different streams.
	Consumer    Consumer
	OldConsumer *adminv1.Consumer   // for Change
	Reads       string              // for Change: a stream of OldConsumer, to tell it from others with its name; may be empty
	Removed     []*adminv1.Consumer // for Remove: all consumers with the name, or one if ByID is set
	ByID        bool                // for Remove: other consumers with the name stay

	Rule  auth.Rule  // with its ID for Remove
	Quota auth.Quota // without limits for Remove
}

// Difference is one setting that a step sets.
type Difference struct {
	Key  string `json:"key" doc:"key in the file"`
	From string `json:"from,omitempty" doc:"the old value; missing for a new thing"`
	To   string `json:"to" doc:"the new value"`
}

// Plan has the steps that make a cluster match a file.
type Plan struct {
	Steps []Step   // in the order in which they must be made
	Extra []Thing  // what the cluster has and the file lacks; --prune would remove it
	Notes []string // about consumers and rules that stay although the file lacks them
}

// Make returns the steps that make a cluster match a file. With prune, they also remove what the cluster has and the
// file lacks, in those sections that the file has. The error is Mistakes, and has all changes that are not possible.
//
// The order of the steps matters:
//
//   - Streams and consumers come before rules (ACLs), so the user needs only the permissions that it has now.
//   - A quota is set before the rules give its clients more permissions, and is removed last.
//   - A quota that only grows comes first, since new streams may need it.
func Make(want *File, now *State, prune bool) (*Plan, error) {
	p := &planner{want: want, now: now, prune: prune}
	streams, captured := p.streams()
	consumers, consumerRemovals := p.consumers(streams, captured)
	rules := p.rules()
	raisedQuotas, quotas, quotaRemovals := p.quotas()
	if len(p.mistakes) > 0 {
		return nil, p.mistakes
	}
	return &Plan{
		Steps: slices.Concat(raisedQuotas, consumerRemovals, streams, consumers, quotas, rules, quotaRemovals),
		Extra: p.extra,
		Notes: p.notes,
	}, nil
}

// Lacking returns the streams and consumers that Make would remove with prune.
func Lacking(want *File, now *State) []Thing {
	p := &planner{want: want, now: now}
	p.consumers(p.streams())
	return p.extra
}

// planner has the state of one call of Make.
type planner struct {
	want     *File
	now      *State
	prune    bool
	extra    []Thing
	notes    []string
	mistakes Mistakes
}

// refuse adds a mistake: a change of t that is not possible.
func (p *planner) refuse(t Thing, format string, args ...any) {
	p.mistakes = append(p.mistakes, t.String()+" "+fmt.Sprintf(format, args...))
}

// shouldRemove decides whether to remove a thing that the file lacks. If only --prune is missing for that, it adds the
// thing to p.extra.
func (p *planner) shouldRemove(t Thing) bool {
	if !p.want.Has[t.Kind] || p.now.Keep[t] {
		return false
	}
	if !p.prune {
		p.extra = append(p.extra, t)
	}
	return p.prune
}

// compare returns the fields that differ, and their paths. old is nil for a new thing.
func compare(old, next []field) (all []Difference, paths []string) {
	for i, f := range next {
		switch {
		case old == nil && len(f.texts()) > 0:
			all = append(all, Difference{Key: f.key, To: f.text()})
		case old != nil && !slices.Equal(old[i].effectiveTexts(), f.effectiveTexts()):
			all = append(all, Difference{Key: f.key, From: old[i].text(), To: f.text()})
			if !slices.Contains(paths, f.path) {
				paths = append(paths, f.path)
			}
		}
	}
	return all, paths
}
