package diagnose

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/prose"
	"github.com/tidewire/tidewire/proto/wire"
)

// The reasons of refusals that are no error codes of the native protocol.
const (
	ReasonTLS          = "TLS"           // the handshake has failed
	ReasonSlowReader   = "SLOW_READER"   // the node has disconnected a client that does not read
	ReasonNoResponders = "NO_RESPONDERS" // no stream and no subscriber takes a NATS request
	ReasonOther        = "OTHER"         // an error that only Kafka or NATS has
)

const (
	// manyRefusals get a note also if they are over.
	manyRefusals = 10
	// mostRefused is how many findings about refusals a report has.
	mostRefused = 32
)

// examineRefusals reports the clients that the nodes refuse. The other findings must be in found, as they may be the cause.
func (s *Snapshot) examineRefusals(found *Findings, about Target) {
	var all Findings
	for _, t := range tallies(s.Nodes, Refused, func(c Cause) Cause {
		if c.User != "" { // each copy of an application may have its own name
			c.Client = ""
		}
		return c
	}) {
		concerns := about.Kind == "" || about.Kind != KindNode && strings.Contains(t.Words, about.Name)
		// Many Kafka responses have no room for the reason.
		unexplained := t.Protocol == "kafka" && (t.Topic != "" || t.Reason != wire.CodeUnknownStream.String())
		switch {
		case s.explains(*found, t):
		case concerns && t.continues():
			explainRefusal(&all, levelWarning, t)
		case t.continues(), concerns && (unexplained || t.within(FailureWindow) >= manyRefusals):
			explainRefusal(&all, levelNote, t)
		}
	}
	if all = all.sorted(""); len(all) > mostRefused {
		all[mostRefused-1].because("The report leaves out %s like this.", prose.Plural(len(all)-mostRefused, "older finding"))
		all = all[:mostRefused]
	}
	*found = append(*found, all...)
}

// explains reports whether another finding has the cause of a refusal.
func (s *Snapshot) explains(found Findings, t *tally) bool {
	switch t.Reason {
	case wire.CodeOverloaded.String():
		return found.has("disk-full", "disk-hangs", "memory-exhausted", "no-quorum", "streams-stopped", "stream-stopped") ||
			s.lasting(found, false).has("node-overloaded", "disk-slow", "cpu-slow", "network-slow", "node-cut-off") ||
			t.Protocol == "" && found.has("connections-high")
	case ReasonOther:
		return t.Code == "FENCED_INSTANCE_ID" && slices.ContainsFunc(found, func(f Finding) bool { return strings.Contains(f.Why, sharedID) })
	case wire.CodeAuth.String():
		return slices.ContainsFunc(s.expiring(), func(c Credential) bool { return c.Token != "" && strings.Contains(t.Words, c.Token) })
	}
	return false
}

func explainRefusal(found *Findings, level string, t *tally) {
	who := strings.TrimSpace(t.Protocol + " client")
	if t.Client != "" {
		who += fmt.Sprintf(" %q", t.Client)
	}
	if who += " at " + t.Host.String(); t.User != "" {
		who += fmt.Sprintf(" (user %s)", t.User)
	}
	if t.Topic != "" {
		found.add(level, "topic-missing", "cluster", "The %s asked %s for the missing topic %s, last %s ago.", who, t.where(), t.Topic, prose.Roughly(t.Ago)).
			because("%s", t.Words).do("To create it:", "stream", "create", t.Topic, "--subject", t.Topic)
		return
	}
	code := t.Reason
	if t.Code != "" {
		code = t.Code
	}
	if code == ReasonOther {
		code = "an error"
	}
	f := found.add(level, "client-refused", "cluster", "The %s was refused with %s by %s: %s %s.", who, code, t.where(),
		prose.Plural(t.within(FailureWindow), "time"), t.period()).because("%s", t.Words)
	switch t.Reason {
	case ReasonTLS:
		f.do("Give the client TLS, the CA of the cluster, and a valid certificate or token.")
	case ReasonSlowReader:
		f.do("Make the client read faster, or reduce its prefetch.")
	case ReasonNoResponders:
		f.do("Start the service that should reply, or correct the subject. If a stream should store it, compare the subjects:", "stream", "ls")
	case wire.CodeOverloaded.String():
		f.do("If that continues, see which clients take the connections or send most:", "client", "ls").do("See the usual causes:", "explain", t.Reason)
	case ReasonOther:
		f.do("Correct that. To see whether the client is still connected:", "client", "ls", "--door", t.Protocol)
	default:
		f.do("Correct that. The reference has the usual causes:", "explain", t.Reason)
	}
}
