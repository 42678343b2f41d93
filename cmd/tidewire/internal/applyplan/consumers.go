package applyplan

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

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
		case (addsFilters || endsExpiry || d.Key == "discard_failed") && !InCatalog(old):
			p.refuse(step.Thing, "cannot change %s from %s to %s: that needs data format 21, "+
				"which `tidewire cluster upgrade` begins, "+
				"and a consumer that no NATS or Kafka client has created", d.Key, d.From, d.To)
		case d.Key == "discard_failed": // in the mask only if it changes, because a node of 0.3.0 refuses the path
			step.Mask = append(step.Mask, d.Key)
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
