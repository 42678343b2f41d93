package applyplan

import (
	"cmp"
	"slices"
	"strings"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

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
