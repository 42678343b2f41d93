package applyplan

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog/streamsettings"
	"github.com/tidewire/tidewire/internal/interop/kafkatopic"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// State is what a cluster has, as far as the user may see it.
type State struct {
	Streams   []*adminv1.Stream // without the deleted ones
	Consumers []*adminv1.Consumer
	Rules     []auth.Rule // empty if the user may not see them: a cluster always has a rule
	Quotas    []auth.Quota

	User string // the principal of the user; empty if it is not known, or if the node does not use the rules

	// OfIssuer says that the user has signed in with a JWT. The plan must then keep an administrator that can sign in
	// without an issuer.
	OfIssuer bool
	Keep     map[Thing]bool // what Make must not remove, because the user lacks the permission
}

// Thing names a stream, consumer, rule or quota. The name of a rule is its RuleText.
type Thing struct {
	Kind Kind
	Name string
}

func (t Thing) String() string { return string(t.Kind) + " " + t.Name }

// Export returns the file that describes a cluster. It leaves out what a file cannot create, and has a note for each
// such thing.
func Export(now *State) (f *File, notes []string) {
	seesRules := len(now.Rules) > 0
	f = &File{Has: map[Kind]bool{KindStream: true, KindConsumer: true, KindRule: seesRules, KindQuota: seesRules}}
	for _, st := range now.Streams {
		if why := foreignStream(st); why != "" {
			notes = append(notes, fmt.Sprintf("stream %s is left out: %s", st.Name, why))
			continue
		}
		f.Streams = append(f.Streams, Stream{st})
		if st.KafkaCompactDelete && proto.Size(st.Retention) == 0 { // a limit implies this policy
			notes = append(notes, fmt.Sprintf("stream %s has cleanup.policy=compact,delete, which the file lacks: "+
				"in another cluster, set it with a Kafka client", st.Name))
		}
		topic, _ := kafkatopic.Parse(st.KafkaSettings) // a newer node may know more of them
		for _, name := range topic.Enforced() {
			notes = append(notes, fmt.Sprintf("stream %s has %s=%s, which the file lacks: "+
				"in another cluster, set it with a Kafka client", st.Name, name, topic[name]))
		}
	}
	exported := now.exported()
	for _, c := range now.Consumers {
		if why := foreignConsumer(c, exported); why != "" {
			notes = append(notes, fmt.Sprintf("consumer %s is left out: %s", c.Name, why))
		} else {
			f.Consumers = append(f.Consumers, consumerOf(c))
		}
	}
	if !seesRules {
		return f, append(notes, "the rules and quotas are left out: they need the admin permission on >")
	}
	for _, r := range now.Rules {
		f.Rules = append(f.Rules, r.Normal())
	}
	// Sort by text. The ids depend on the order in which the rules were added, so they differ between equal clusters.
	slices.SortFunc(f.Rules, func(a, b auth.Rule) int { return strings.Compare(RuleText(a), RuleText(b)) })
	f.Quotas = now.Quotas
	return f, notes
}

// foreignStream says why a file cannot create the stream, or returns "". Export leaves such a stream out, and Make
// does not remove it.
func foreignStream(st *adminv1.Stream) string {
	switch {
	case st.Mirror != nil:
		return "it is a mirror"
	case st.Restoring:
		return "it is being restored"
	case st.NatsSettings != "":
		return "it has settings of a NATS client"
	}
	return ""
}

// exportedStreams are the streams that a file can create.
type exportedStreams struct {
	subjectTree
	named   map[string]*adminv1.Stream
	readers map[claim]*adminv1.Consumer // the catalog's consumers, by name and stream
}

func (now *State) exported() *exportedStreams {
	all := &exportedStreams{named: map[string]*adminv1.Stream{}, readers: map[claim]*adminv1.Consumer{}}
	for _, c := range now.Consumers {
		if !InCatalog(c) {
			continue
		}
		for i := range c.Streams {
			all.readers[claim{name: c.Name, stream: c.Streams[i]}] = c
		}
	}
	for _, st := range now.Streams {
		if foreignStream(st) == "" {
			all.add(st.Name, st.Subjects...)
			all.named[st.Name] = st
		}
	}
	return all
}

// InCatalog reports whether the catalog defines a consumer. Otherwise each partition has its own copy of the settings.
// That holds for the consumers of NATS and Kafka clients, and for all consumers in a cluster below format 21.
func InCatalog(c *adminv1.Consumer) bool { return c.Id != 0 }

func hasNoStream(c *adminv1.Consumer) bool { return len(c.Streams) == 0 && c.UnknownPartitions == 0 }

// noStream explains why a file cannot describe a consumer without a stream.
func noStream(c *adminv1.Consumer) string {
	return fmt.Sprintf("it has no stream, so a file cannot create it; `tidewire consumer rm %s --id %d` removes it",
		c.Name, c.Id)
}

// foreignConsumer says why a file cannot create the consumer, or returns "".
func foreignConsumer(c *adminv1.Consumer, exported *exportedStreams) string {
	switch dead := c.Queue.GetDeadLetter(); {
	case hasNoStream(c):
		return noStream(c)
	case strings.HasSuffix(c.Name, ".redrive"):
		return "it remembers the redrives of a queue"
	case slices.ContainsFunc(c.Streams, func(stream string) bool { return strings.HasPrefix(c.Name, stream+".") }):
		return "it has the name of a NATS consumer, STREAM.NAME"
	case !slices.ContainsFunc(c.Filters, exported.overlaps):
		return "no exported stream captures its filter"
	case c.Kafka:
		return "it is a Kafka group"
	case !InCatalog(c) && len(c.Filters) > 1 && exported.mayBeKafka(c):
		return "its filters repeat the subjects of a stream, as those of a Kafka group do"
	case len(exported.streamsOfNamesakes(c)) > 0:
		return fmt.Sprintf("its filters reach a stream of another consumer with its name; "+
			"`tidewire consumer rm %s --id %d` removes it", c.Name, c.Id)
	case dead != "" && !exported.overlaps(dead):
		return "no exported stream captures its dead letters"
	}
	return ""
}

// streamsOfNamesakes returns the streams that the filters of c match, but that an import has given to another
// consumer with the same name.
func (e *exportedStreams) streamsOfNamesakes(c *adminv1.Consumer) (streams []string) {
	for _, name := range e.streams(c.Filters...) {
		if other := e.readers[claim{name: c.Name, stream: name}]; InCatalog(c) && other != nil && other != c {
			streams = append(streams, name)
		}
	}
	return streams
}

// mayBeKafka reports whether c looks like a Kafka group: all its filters are subjects of one of its streams, as
// after a Kafka client's commit. The stream may have gained more subjects since.
func (e *exportedStreams) mayBeKafka(c *adminv1.Consumer) bool {
	return c.Queue == nil && slices.ContainsFunc(c.Streams, func(name string) bool {
		subjects := slices.Concat(e.named[name].GetSubjects(), e.named[name].GetFormerSubjects())
		return !slices.ContainsFunc(c.Filters, func(f string) bool { return !slices.Contains(subjects, f) })
	})
}

// overlap reports whether there is a subject that matches both one of some and one of others.
func overlap(some []string, others ...string) bool {
	return slices.ContainsFunc(some, func(a string) bool {
		return slices.ContainsFunc(others, func(b string) bool { return wire.Overlap(a, b) })
	})
}

// Reads reports whether a consumer of the file reads a stream, as it is or as the file has it.
func (f *File) Reads(st *adminv1.Stream) bool {
	subjects := slices.Concat(st.Subjects, st.FormerSubjects)
	for _, s := range f.Streams {
		if s.Name == st.Name {
			subjects = append(subjects, s.Subjects...)
		}
	}
	return slices.ContainsFunc(f.Consumers, func(c Consumer) bool { return overlap(subjects, c.Filters...) })
}

// message returns a copy of the stream for a request, with only what a file describes.
func (s *Stream) message() *adminv1.Stream {
	st := &adminv1.Stream{Name: s.Name, Subjects: s.Filters(), Retention: new(adminv1.Retention)}
	for _, setting := range streamsettings.All {
		setting.Set(st, setting.Get(s.Stream))
	}
	return st
}

func consumerOf(c *adminv1.Consumer) Consumer {
	out := Consumer{
		Name:          c.Name,
		Queue:         c.Queue != nil,
		Filters:       slices.Sorted(slices.Values(c.Filters)),
		AckWait:       c.Queue.GetAckWait().AsDuration(),
		MaxDeliveries: uint64(c.Queue.GetMaxDeliveries()),
		DeadLetter:    c.Queue.GetDeadLetter(),
		DiscardFailed: c.Queue.GetDiscardFailed(),
		Expire:        c.Expire.AsDuration(),
	}
	for _, d := range c.Queue.GetBackoff() {
		out.Backoff = append(out.Backoff, d.AsDuration())
	}
	out.clearDefaults()
	return out
}
