package applyplan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/internal/text/prose"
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

// streams returns the steps for streams, and the subjects that each stream captures after them.
func (p *planner) streams() (steps []Step, captured map[string][]string) {
	old := map[string]*adminv1.Stream{}
	captured = map[string][]string{}
	for _, st := range p.now.Streams {
		old[st.Name] = st
		captured[st.Name] = st.Subjects
	}
	for _, s := range p.want.Streams {
		step := Step{Action: Create, Thing: Thing{KindStream, s.Name}, Stream: s.message()}
		step.Differences, _ = compare(nil, s.fields())
		if st := old[s.Name]; st != nil {
			step = p.changeStream(st, s)
		}
		if len(step.Differences) > 0 {
			steps = append(steps, step)
		}
		delete(old, s.Name)
	}
	for _, st := range p.now.Streams {
		t := Thing{KindStream, st.Name}
		notInFile := old[st.Name] != nil
		if notInFile && foreignStream(st) == "" && p.shouldRemove(t) {
			steps = append(steps, Step{Action: Remove, Thing: t, OldStream: st, Consumers: p.consumersIn(st.Name)})
		}
	}
	return p.orderStreams(steps, captured), captured
}

func (p *planner) consumersIn(stream string) (names []string) {
	for _, c := range p.now.Consumers {
		if slices.Contains(c.Streams, stream) {
			names = append(names, c.Name)
		}
	}
	return names
}

// changeStream returns the step that gives the stream st the settings of want, and refuses impossible changes.
func (p *planner) changeStream(st *adminv1.Stream, want Stream) Step {
	current := Stream{st}
	next := Stream{want.message()}
	next.Partitions = cmp.Or(next.Partitions, current.Partitions)
	next.Replicas = cmp.Or(next.Replicas, current.Replicas)
	// Another order of the same subjects is no change.
	if slices.Equal(slices.Sorted(slices.Values(next.Filters())), slices.Sorted(slices.Values(current.Subjects))) {
		next.Subjects = current.Subjects
	}
	step := Step{Action: Change, Thing: Thing{KindStream, next.Name}, Stream: next.Stream, OldStream: st}
	step.Differences, step.Mask = compare(current.fields(), next.fields())
	step.Stream.Etag = st.Etag
	const copyAdvice = "create another stream, and copy the records there"
	for _, d := range step.Differences {
		switch {
		case st.Restoring && d.Key != "replicas":
			p.refuse(step.Thing, "cannot change %s from %s to %s: %s", d.Key, d.From, d.To, foreignStream(st))
		case d.Key == "sealed" && current.Sealed:
			p.refuse(step.Thing, "is sealed, which cannot be undone: add `sealed: true`")
		case current.Sealed && d.Key != "replicas" && !strings.HasPrefix(d.Key, "tier_"):
			p.refuse(step.Thing, "cannot change %s from %s to %s: it is sealed", d.Key, d.From, d.To)
		case d.Key == "partitions" && next.Partitions < current.Partitions:
			p.refuse(step.Thing, "has %s partitions, and cannot have fewer: %s", d.From, copyAdvice)
		case d.Key == "partitions" && max(current.KeepLatest, next.KeepLatest) > 0:
			p.refuse(step.Thing, "is compacted, so it cannot get more partitions: %s", copyAdvice)
		case d.Key == "keep_latest" && next.KeepLatest == 0:
			p.refuse(step.Thing, "cannot change keep_latest from %s to %s: %s", d.From, d.To, copyAdvice)
		}
	}
	return step
}

// orderStreams orders steps so that a stream gives up a subject before another one captures it. It updates captured.
func (p *planner) orderStreams(steps []Step, captured map[string][]string) (ordered []Step) {
	var candidates subjectTree // what the streams capture before or after the steps
	for name, subjects := range captured {
		candidates.add(name, subjects...)
	}
	for _, s := range steps {
		candidates.add(s.Name, s.Stream.GetSubjects()...)
	}
	// holder returns the first other stream that captures a subject of the step.
	holder := func(s *Step) string {
		for _, name := range candidates.streams(s.Stream.GetSubjects()...) {
			if name != s.Name && overlap(captured[name], s.Stream.Subjects...) {
				return name
			}
		}
		return ""
	}
	for i := range steps {
		steps[i].Follows = holder(&steps[i]) != ""
	}
	// Take each step as soon as no other stream holds one of its subjects.
	for len(steps) > 0 {
		i := slices.IndexFunc(steps, func(s Step) bool { return holder(&s) == "" })
		if i < 0 {
			break
		}
		captured[steps[i].Name] = steps[i].Stream.GetSubjects()
		ordered = append(ordered, steps[i])
		steps = slices.Delete(steps, i, i+1)
	}
	// The remaining steps are blocked for good.
	for _, s := range steps {
		other := holder(&s)
		todo := "give one of them other subjects"
		if slices.ContainsFunc(steps, func(s Step) bool { return s.Name == other }) {
			todo = "apply a file in which " + other + " has given it up first"
		}
		p.refuse(s.Thing, "would capture a subject that stream %s captures: %s", other, todo)
	}
	for _, s := range steps {
		captured[s.Name] = s.Stream.Subjects // so that its consumers cause no more mistakes
	}
	return ordered
}

// consumers returns the steps that create or change consumers, and those that remove some. Its arguments are the
// results of planner.streams. A consumer of the file describes an existing one if the two share a claim.
func (p *planner) consumers(streams []Step, captured map[string][]string) (steps, removals []Step) {
	removedStreams := map[string]bool{}
	for _, s := range streams {
		removedStreams[s.Name] = s.Action == Remove
	}
	var before, after subjectTree // the subjects of the streams now, and after their steps
	restoring := map[string]bool{}
	for _, st := range p.now.Streams {
		before.add(st.Name, st.Subjects...)
		restoring[st.Name] = st.Restoring
	}
	for name, subjects := range captured {
		after.add(name, subjects...)
	}
	existing := p.existingClaims(&after)
	unmatched := map[*adminv1.Consumer]bool{} // the existing consumers that no entry of the file has described yet
	for _, c := range p.now.Consumers {
		// A consumer that is not in the catalog is deleted with its last stream, and needs no step then.
		unmatched[c] = InCatalog(c) || !allRemoved(c.Streams, removedStreams)
	}
	claimed := map[claim]bool{} // by the entries of the file so far
	for _, c := range p.want.Consumers {
		step := Step{Action: Create, Thing: Thing{KindConsumer, c.Name}, Consumer: c}
		step.Differences, _ = compare(nil, c.fields())
		readStreams := after.streams(c.Filters...)
		duplicate := false
		catalogMatches := 0
		for _, cl := range claims(c.Name, readStreams, c.Filters...) {
			duplicate = duplicate || claimed[cl]
			claimed[cl] = true
			for _, old := range existing[cl] {
				if !unmatched[old] {
					continue
				}
				unmatched[old] = false
				step = p.changeConsumer(old, c)
				step.Reads = cl.stream
				if InCatalog(old) {
					catalogMatches++
				} else {
					step.Differences = append(step.Differences, newStreams(old, readStreams, restoring)...)
				}
			}
		}
		losesStreams := len(readStreams) == 0 && allRemoved(step.OldConsumer.GetStreams(), removedStreams)
		switch {
		case catalogMatches > 1:
			p.refuse(step.Thing, "would read the streams of %d consumers with this name: write them as a list, "+
				"each with its own filter", catalogMatches)
		case duplicate:
			p.refuse(step.Thing, "is in the file twice, with filters that match the same stream: "+
				"give one of them another name")
		case c.DeadLetter != "" && before.overlaps(c.DeadLetter) && !after.overlaps(c.DeadLetter):
			p.refuse(step.Thing, "publishes dead letters as %s, but no stream would capture that any more: "+
				"keep the stream, or remove dead_letter", c.DeadLetter)
		case len(step.Differences) == 0 && !losesStreams:
			// The consumer matches the file already.
		case len(readStreams) == 0:
			p.refuse(step.Thing, "reads %s, but no stream captures that: add a stream, or correct the filter",
				prose.SomeNames(c.Filters))
		case c.DeadLetter != "" && !after.overlaps(c.DeadLetter):
			p.refuse(step.Thing, "publishes dead letters as %s, but no stream captures that: add a stream", c.DeadLetter)
		default:
			steps = append(steps, step)
		}
	}
	return steps, p.removeConsumers(unmatched, removedStreams)
}

// existingClaims indexes the cluster's consumers by the claims that they have once the streams capture these subjects.
// A consumer does not claim a stream that another consumer with its name reads.
func (p *planner) existingClaims(subjects *subjectTree) map[claim][]*adminv1.Consumer {
	byClaim := map[claim][]*adminv1.Consumer{}
	exported := p.now.exported()
	for _, c := range p.now.Consumers {
		taken := exported.streamsOfNamesakes(c)
		for _, cl := range claims(c.Name, subjects.streams(c.Filters...), c.Filters...) {
			if !slices.Contains(taken, cl.stream) {
				byClaim[cl] = append(byClaim[cl], c)
			}
		}
	}
	return byClaim
}

// allRemoved reports whether there are streams, and all of them are removed.
func allRemoved(streams []string, removed map[string]bool) bool {
	return len(streams) > 0 && !slices.ContainsFunc(streams, func(stream string) bool { return !removed[stream] })
}

// removeConsumers returns the steps that remove the consumers that the file lacks. If one consumer with a name stays,
// so do all others with that name, because they may belong to other teams. The exception is a consumer whose streams
// are all removed.
func (p *planner) removeConsumers(notInFile map[*adminv1.Consumer]bool, removed map[string]bool) (removals []Step) {
	exported := p.now.exported()
	nameStays := map[string]bool{}
	byName := map[string][]*adminv1.Consumer{}
	for _, c := range p.want.Consumers {
		nameStays[c.Name] = true
	}
	for _, c := range p.now.Consumers {
		if notInFile[c] {
			byName[c.Name] = append(byName[c.Name], c)
			nameStays[c.Name] = nameStays[c.Name] || foreignConsumer(c, exported) != ""
		}
	}
	for _, c := range p.now.Consumers {
		t := Thing{KindConsumer, c.Name}
		sameName := byName[c.Name]
		switch {
		case !notInFile[c]: // the file describes it
		case hasNoStream(c):
			p.notes = append(p.notes, fmt.Sprintf("the file lacks the %s that reads %s; it stays, "+
				"also with --prune: %s", t, prose.SomeNames(c.Filters), noStream(c)))
		case foreignConsumer(c, exported) != "": // no file can describe it, so it stays
		case nameStays[c.Name] && allRemoved(c.Streams, removed):
			if p.shouldRemove(t) {
				removals = append(removals, Step{Action: Remove, Thing: t, Removed: []*adminv1.Consumer{c}, ByID: true})
			}
		case nameStays[c.Name]:
			p.notes = append(p.notes, fmt.Sprintf("the file lacks the %s that reads %s; it stays, also with --prune, "+
				"because another consumer has the same name", t, prose.SomeNames(c.Filters)))
		case c == sameName[0] && p.shouldRemove(t): // one step removes all with the name
			removals = append(removals, Step{Action: Remove, Thing: t, Removed: sameName})
		}
	}
	return removals
}

// claim is the name of a consumer with one of its streams or filters. Teams may use one name in different streams, so
// two consumers are the same only if they share a claim.
type claim struct{ name, stream, filter string }

func claims(name string, streams []string, filters ...string) (all []claim) {
	for _, stream := range streams {
		all = append(all, claim{name: name, stream: stream})
	}
	for _, filter := range filters {
		all = append(all, claim{name: name, filter: filter})
	}
	return all
}

// newStreams returns a difference if a consumer outside the catalog does not exist yet in all streams that its filter
// matches. The step must then create it there. Otherwise the first client that joins would create it with the default
// settings, because each stream has its own copy of them.
func newStreams(old *adminv1.Consumer, reads []string, restoring map[string]bool) []Difference {
	var more []string
	has := slices.Sorted(slices.Values(old.Streams))
	for _, name := range reads {
		if _, found := slices.BinarySearch(has, name); !found && !restoring[name] {
			more = append(more, name)
		}
	}
	if len(more) == 0 {
		return nil
	}
	return []Difference{{
		Key:  "streams",
		From: strings.Join(old.Streams, ", "),
		To:   strings.Join(slices.Concat(old.Streams, more), ", "),
	}}
}

// changeConsumer returns the step that gives the consumer old the settings of c, and refuses impossible changes.
func (p *planner) changeConsumer(old *adminv1.Consumer, c Consumer) Step {
	current := consumerOf(old)
	current.FromNext = c.FromNext // it applies only to a new consumer, so it is no difference
	step := Step{Action: Change, Thing: Thing{KindConsumer, c.Name}, Consumer: c, OldConsumer: old}
	step.Differences, _ = compare(current.fields(), c.fields())
	if InCatalog(old) {
		step.Mask = []string{"ack_wait", "max_deliveries", "backoff", "dead_letter", "expire"}
	}
	for _, d := range step.Differences {
		addsFilters := d.Key == "filter" && definitions.Subset(current.Filters, c.Filters)
		// Outside the catalog, a consumer is changed by joining it, and a join without any setting keeps the old ones.
		endsExpiry := d.Key == "expire" && c.Expire == 0 && !c.Queue
		switch {
		case (addsFilters || endsExpiry) && !InCatalog(old):
			p.refuse(step.Thing, "cannot change %s from %s to %s: that needs data format 21, "+
				"which `tidewire cluster upgrade` begins, "+
				"and a consumer that no NATS or Kafka client has created", d.Key, d.From, d.To)
		case addsFilters:
			step.Mask = append(step.Mask, "filters")
		case d.Key == "filter":
			command := "tidewire consumer edit " + prose.QuoteArg(c.Name)
			for _, f := range c.Filters {
				command += " --filter " + prose.QuoteArg(f)
			}
			p.refuse(step.Thing, "cannot change filter from %s to %s, which can skip records: choose another name, "+
				"or first run `%s`",
				d.From, d.To, command)
		case d.Key == "kind":
			p.refuse(step.Thing, "cannot change kind from %s to %s: choose another name, "+
				"or remove it with `tidewire consumer rm %s`",
				d.From, d.To, c.Name)
		}
	}
	if old.SettingsDiffer {
		step.Differences = append(step.Differences, Difference{
			Key:  "settings",
			From: "not the same in all partitions",
			To:   "those of the file",
		})
	}
	return step
}

// quotas returns the steps for quotas: those that only raise limits, the other ones that set limits, and those that
// remove a quota.
func (p *planner) quotas() (raised, set, removals []Step) {
	old := map[string]*auth.Quota{}
	for _, q := range p.now.Quotas {
		old[q.Who] = &q
	}
	for _, q := range p.want.Quotas {
		step := Step{Action: Create, Thing: Thing{KindQuota, q.Who}, Quota: q}
		has := old[q.Who]
		step.Differences, _ = compare(nil, quotaFields(&q))
		delete(old, q.Who)
		if has != nil {
			step.Action = Change
			step.Differences, _ = compare(quotaFields(has), quotaFields(&q))
		}
		switch {
		case len(step.Differences) == 0:
		case has != nil && onlyRaises(has.Limits, q.Limits):
			raised = append(raised, step)
		default:
			set = append(set, step)
		}
	}
	for _, q := range p.now.Quotas {
		t := Thing{KindQuota, q.Who}
		notInFile := old[q.Who] != nil
		if notInFile && p.shouldRemove(t) {
			removals = append(removals, Step{Action: Remove, Thing: t, Quota: auth.Quota{Who: q.Who}})
		}
	}
	all := slices.Concat(raised, set, removals)
	isAdmin := len(p.now.Rules) > 0 // only an administrator sees the rules
	if len(all) > 0 && !isAdmin {
		p.refuse(all[0].Thing, "differs, but quotas need the admin permission on >: remove the section quotas, "+
			"or let an administrator apply the file")
	}
	return raised, set, removals
}

// OverQuota returns the first step that creates a stream beyond a quota of the user, and the limit at that time. It
// returns nil if there is none.
func OverQuota(steps []Step, q *adminv1.Quota) (over *Step, limit uint64) {
	used, limit := q.Used.GetStreams(), q.Limits.GetStreams()
	for i, s := range steps {
		switch {
		case s.Thing == Thing{KindQuota, q.Who}:
			limit = s.Quota.Limits[auth.Streams]
		case s.Kind == KindStream && s.Action == Remove && used > 0:
			used--
		case s.Kind == KindStream && s.Action == Create:
			used++
			if limit > 0 && used > limit {
				return &steps[i], limit
			}
		}
	}
	return nil, 0
}

// onlyRaises reports whether next has the same limits as old, and none of them is lower.
func onlyRaises(old, next auth.Amounts) bool {
	for l := range old {
		if (old[l] == 0) != (next[l] == 0) || next[l] < old[l] {
			return false
		}
	}
	return true
}
