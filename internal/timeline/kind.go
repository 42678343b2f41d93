package timeline

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/text/prose"
)

// Kind says what has happened. Users rely on these names, so they must not change.
type Kind string

// The kinds of events. docs/reference/events.md describes each.
const (
	StreamCreated      Kind = "stream-created"
	StreamChanged      Kind = "stream-changed"
	StreamDeleted      Kind = "stream-deleted"
	StreamUndeleted    Kind = "stream-undeleted"
	StreamPurged       Kind = "stream-purged"
	RecordsErased      Kind = "records-erased"
	RecordsDeleted     Kind = "records-deleted"
	PartitionRecovered Kind = "partition-recovered"

	ConsumerCreated   Kind = "consumer-created"
	ConsumerChanged   Kind = "consumer-changed"
	ConsumerPaused    Kind = "consumer-paused"
	ConsumerResumed   Kind = "consumer-resumed"
	ConsumerMoved     Kind = "consumer-moved"
	ConsumerRedriven  Kind = "consumer-redriven"
	ConsumerDiscarded Kind = "consumer-discarded"
	ConsumerRemoved   Kind = "consumer-removed"

	QuotaChanged       Kind = "quota-changed"
	ACLAdded           Kind = "acl-added"
	ACLRemoved         Kind = "acl-removed"
	TokenCreated       Kind = "token-created"
	TokenRevoked       Kind = "token-revoked"
	CertificateRevoked Kind = "certificate-revoked"

	SettingsChanged     Kind = "settings-changed"
	ClusterChanged      Kind = "cluster-changed"
	AutopilotActed      Kind = "autopilot-acted"
	LeadershipMoved     Kind = "leadership-moved"
	NodeAdded           Kind = "node-added"
	NodeChanged         Kind = "node-changed"
	NodeRemoved         Kind = "node-removed"
	NodeStarted         Kind = "node-started"
	NodeStopped         Kind = "node-stopped"
	NodeLost            Kind = "node-lost"
	NodeBack            Kind = "node-back"
	ProbationBegan      Kind = "probation-began"
	ProbationEnded      Kind = "probation-ended"
	LeaderElected       Kind = "leader-elected"
	ClientCame          Kind = "client-came"
	ClientLeft          Kind = "client-left"
	ClientsDisconnected Kind = "clients-disconnected"
)

// Topic is what a kind of event is about. It decides who may see the event.
type Topic uint8

// The topics.
const (
	OfCluster Topic = iota
	OfNode
	OfSettings
	OfLeaders
	OfStream
	OfConsumer
	OfQuota
	OfAccess
	OfClient
)

// traits describe a kind.
type traits struct {
	topic Topic
	// A change has a verb and an object: "admin VERB OBJECT", or "OBJECT was VERB". Without a verb, text is the whole
	// sentence.
	verb, text string
}

var kinds = map[Kind]traits{
	StreamCreated:      {OfStream, "created", "stream {name}"},
	StreamChanged:      {OfStream, "changed", "stream {name}"},
	StreamDeleted:      {OfStream, "deleted", "stream {name}"},
	StreamUndeleted:    {OfStream, "undeleted", "stream {name}"},
	StreamPurged:       {OfStream, "purged", "the deleted stream {name}"},
	RecordsErased:      {OfStream, "started", "an erasure in stream {name}"},
	RecordsDeleted:     {OfStream, "requested", "a deletion in stream {name} through NATS or Kafka"},
	PartitionRecovered: {OfStream, "recovered", "a partition of stream {name}"},

	ConsumerCreated:   {OfConsumer, "created", "consumer {name}"},
	ConsumerChanged:   {OfConsumer, "changed", "consumer {name}"},
	ConsumerPaused:    {OfConsumer, "paused", "consumer {name}"},
	ConsumerResumed:   {OfConsumer, "resumed", "consumer {name}"},
	ConsumerMoved:     {OfConsumer, "reset", "the position of consumer {name}"},
	ConsumerRedriven:  {OfConsumer, "started", "a redrive of consumer {name}"},
	ConsumerDiscarded: {OfConsumer, "discarded", "failed jobs of consumer {name}"},
	ConsumerRemoved:   {OfConsumer, "removed", "consumer {name}"},

	QuotaChanged:       {OfQuota, "changed", "the quota of {name}"},
	ACLAdded:           {OfAccess, "added", "ACL {name}"},
	ACLRemoved:         {OfAccess, "removed", "ACL {name}"},
	TokenCreated:       {OfAccess, "created", "token {name}"},
	TokenRevoked:       {OfAccess, "revoked", "token {name}"},
	CertificateRevoked: {OfAccess, "revoked", "certificate {name}"},

	SettingsChanged:     {OfSettings, "changed", "the configuration of {node}"},
	ClusterChanged:      {OfCluster, "changed", "the cluster"},
	AutopilotActed:      {OfCluster, "", "the autopilot acted"},
	LeadershipMoved:     {OfLeaders, "transferred", "leadership"},
	NodeAdded:           {OfNode, "", "{node} joined the cluster"},
	NodeChanged:         {OfNode, "changed", "{node}"},
	NodeRemoved:         {OfNode, "", "{node} left the cluster"},
	NodeStarted:         {OfNode, "", "{node} started"},
	NodeStopped:         {OfNode, "", "{node} began to shut down"},
	NodeLost:            {OfNode, "", "{seen} lost contact with {node}"},
	NodeBack:            {OfNode, "", "{seen} reached {node} again"},
	ProbationBegan:      {OfNode, "", "{node} was put on probation"},
	ProbationEnded:      {OfNode, "", "the probation of {node} ended"},
	LeaderElected:       {OfLeaders, "", "{node} became the leader"},
	ClientCame:          {OfClient, "", "the {client} connected to {seen}"},
	ClientLeft:          {OfClient, "", "the {client} left {seen}"},
	ClientsDisconnected: {OfClient, "disconnected", "a set of clients"},
}

// Kinds returns the names of all kinds, sorted.
func Kinds() (names []string) {
	for _, k := range slices.Sorted(maps.Keys(kinds)) {
		names = append(names, string(k))
	}
	return names
}

// Is reports whether name is that of the kind, or its first word.
func (k Kind) Is(name string) bool {
	return string(k) == name || strings.HasPrefix(string(k), name+"-")
}

// IsKind reports whether a name selects some kind; see Kind.Is.
func IsKind(name string) bool {
	return slices.ContainsFunc(Kinds(), func(k string) bool { return Kind(k).Is(name) })
}

// Topic returns what the kind is about.
func (k Kind) Topic() Topic { return kinds[k].topic }

// IsChange reports whether the kind is an administrative change, and not something that the nodes have observed.
func (k Kind) IsChange() bool { return kinds[k].verb != "" || k == AutopilotActed }

// IsRoutine reports whether the event is a change that clients make in their normal work, or that only adds something new.
func (e *Event) IsRoutine() bool {
	return e.Grants || slices.Contains([]Kind{StreamCreated, ConsumerCreated, TokenCreated, RecordsDeleted}, e.Kind)
}

// About returns "cluster", or a kind and a name, as a finding has them.
func (e *Event) About() string {
	switch topic := e.Kind.Topic(); {
	case topic == OfStream:
		return "stream " + e.Name
	case topic == OfConsumer:
		return "consumer " + e.Name
	case topic == OfQuota:
		return "quota " + e.Name
	case e.Node != 0:
		return fmt.Sprint("node ", e.Node)
	}
	return "cluster"
}

// Object names what a change was made to, such as "the quota of shop".
func (e *Event) Object() string {
	return prose.Printable(strings.NewReplacer("{name}", e.Name, "{node}", fmt.Sprint("node ", e.Node),
		"{seen}", prose.Nodes(e.SeenBy),
		"{client}", e.Client.String()).Replace(kinds[e.Kind].text))
}

// Text returns the event as a clause, without a capital and a full stop. It has no control characters.
func (e *Event) Text() string {
	t := kinds[e.Kind]
	text := e.Object()
	switch {
	case t.verb == "": // the text is a complete clause
	case e.User != "":
		text = e.User + " " + t.verb + " " + text
	default:
		text += " was " + t.verb
	}
	if e.Detail != "" {
		text += " " + e.Detail
	}
	if len(e.Streams) > 0 && (t.topic == OfLeaders || t.topic == OfClient) {
		var names []string
		for _, st := range e.Streams {
			names = append(names, st.Name)
		}
		text += " (" + e.usage() + prose.SomeNames(names) + ")"
	}
	var changes []string
	for _, c := range e.Changes {
		if e.Kind == StreamCreated || e.Kind == ConsumerCreated {
			changes = append(changes, c.Field+" "+c.After)
		} else {
			changes = append(changes,
				fmt.Sprintf("%s from %s to %s", c.Field, cmp.Or(c.Before, "none"), cmp.Or(c.After, "none")))
		}
	}
	if len(changes) > 0 {
		text += ": " + strings.Join(changes, ", ")
	}
	return prose.Printable(text)
}

// usage returns the words that Text puts before the streams of a client.
func (e *Event) usage() string {
	switch {
	case e.Publishes && e.Reads:
		return "it uses "
	case e.Publishes:
		return "it publishes to "
	case e.Reads:
		return "it reads "
	}
	return ""
}

// UndoCommand returns the command line that undoes the event, or "".
func (e *Event) UndoCommand() string {
	if len(e.Undo) == 0 {
		return ""
	}
	line := "tidewire"
	for _, arg := range e.Undo {
		line += " " + prose.QuoteArg(arg)
	}
	return line
}
