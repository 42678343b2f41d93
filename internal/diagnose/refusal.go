package diagnose

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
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
	// manyRefusals is the number of refusals that get a note even if they have stopped.
	manyRefusals = 10
	// mostRefused is how many findings about refusals a report has.
	mostRefused = 32
)

// refusals sums the refusals of all nodes by client and reason, the newest first. The causes that match are summed
// separately from those that do not.
func (s *Snapshot) refusals(match func(Cause) bool) []*failureSum {
	return sumFailures(s.Nodes, Refused, func(c Cause) Cause {
		if !match(c) {
			c.Kind = "" // only to get a different key
		}
		if c.User != "" { // each copy of an application may have its own name
			c.Client = ""
		}
		if c.About.Detail != wire.DetailStreamFull { // only a full stream gets a finding for each stream
			c.About.Stream = ""
		}
		c.About = wire.About{Stream: c.About.Stream, Detail: c.About.Detail}
		c.SomeSubjects = false
		return c
	})
}

// concerns reports whether a refusal names the target, or a subject or stream that belongs to it.
func (s *Snapshot) concerns(c Cause, target Target) bool {
	switch target.Kind {
	case KindStream:
		if st := s.Named[target.Name]; st != nil {
			return c.inStream(st.Stream)
		}
		return slices.ContainsFunc(s.Deleted, func(st *adminv1.Stream) bool {
			return st.Name == target.Name && c.inStream(st)
		})
	case KindSubject:
		if c.About.Subject != "" {
			return wire.Overlap(c.About.Subject, target.Name)
		}
		st := s.Named[c.About.Stream]
		wholeStream := st != nil && !c.SomeSubjects
		return c.Topic == target.Name || (wholeStream && overlap(st.Subjects, target.Name))
	case KindConsumer:
		return c.About.Consumer == target.Name
	}
	return target.Kind == ""
}

// inStream reports whether a refusal names the stream, or else a subject that the stream captures.
func (c Cause) inStream(st *adminv1.Stream) bool {
	if name := cmp.Or(c.About.Stream, c.Topic); name != "" {
		return name == st.Name
	}
	return c.About.Subject != "" && overlap(st.Subjects, c.About.Subject)
}

// examineRefusals reports the clients that the nodes refuse. It must run last, because it leaves out the refusals
// whose cause is already in found.
func (s *Snapshot) examineRefusals(found *Findings, about Target) {
	var all Findings
	for _, t := range s.refusals(func(c Cause) bool { return s.concerns(c, about) }) {
		isTarget := func(id uint64) bool { return s.Node(id).About() == about.String() }
		targetOverloaded := t.Reason == wire.CodeOverloaded.String() && slices.ContainsFunc(t.nodes, isTarget)
		concerns := s.concerns(t.Cause, about) || targetOverloaded
		// Many Kafka responses have no room for the reason, so the client cannot show it.
		unexplained := t.Protocol == "kafka" && (t.Topic != "" || t.Reason != wire.CodeUnknownStream.String())
		neededStream := func(st *adminv1.Stream) bool { return s.needsDeleted(t, st) }
		if s.explains(*found, t) || (found.has("stream-deleted") && slices.ContainsFunc(s.Deleted, neededStream)) {
			continue
		}
		if concerns && t.isOngoing() && s.explainFull(&all, t) {
			continue
		}
		mayJustHaveLost := t.mayLose() && t.Ago < 2*time.Minute
		switch {
		case concerns && (t.isOngoing() || mayJustHaveLost):
			s.explainRefusal(&all, levelWarning, t)
		case t.isOngoing(), concerns && (unexplained || t.countInLast(FailureWindow) >= manyRefusals):
			s.explainRefusal(&all, levelNote, t)
		}
	}
	all = all.sorted("")
	if len(all) > mostRefused {
		all[mostRefused-1].because("The report leaves out %s like this.",
			prose.Plural(len(all)-mostRefused, "older finding"))
		all = all[:mostRefused]
	}
	*found = append(*found, all...)
}

// explains reports whether another finding has the cause of a refusal.
func (s *Snapshot) explains(found Findings, t *failureSum) bool {
	if slices.ContainsFunc(found, func(f Finding) bool { return f.citesRefusal(t) && f.gracePeriod == 0 }) {
		return true
	}
	switch t.About.Detail {
	case wire.DetailIssuerDown:
		return found.has("issuer-unreachable")
	case wire.DetailTokenEarly:
		return found.has("issuer-clock-differs")
	}
	switch t.Reason {
	case wire.CodeOverloaded.String():
		return s.explainsOverload(found, t)
	case ReasonOther:
		return t.Code == "FENCED_INSTANCE_ID" && slices.ContainsFunc(found, func(f Finding) bool { return f.sharedID })
	case wire.CodeAuth.String():
		return t.About.Detail == wire.DetailTokenExpired &&
			slices.ContainsFunc(s.expiring(), func(c Credential) bool { return c.Token != "" && !c.Ends.After(s.Now) })
	}
	return false
}

// explainsOverload reports whether another finding has the cause of a refusal with the code OVERLOADED.
func (s *Snapshot) explainsOverload(found Findings, t *failureSum) bool {
	if found.has("disk-full", "disk-hangs", "memory-exhausted", "no-quorum", "streams-stopped", "stream-stopped") {
		return true
	}
	lasting := s.lasting(found, false /* asked */)
	if lasting.has("node-overloaded", "disk-slow", "cpu-slow", "network-slow", "node-cut-off") {
		return true
	}
	cannotReadTier := func(id uint64) bool { return s.Node(id).Unread != "" }
	if t.Code == "KAFKA_STORAGE_ERROR" && slices.ContainsFunc(t.nodes, cannotReadTier) {
		return true
	}
	return t.Protocol == "" && found.has("connections-high")
}

// OffsetOutOfRange is a Kafka error code. The Failure.Words of such a refusal concern only a stream that the client
// may read.
const OffsetOutOfRange = "OFFSET_OUT_OF_RANGE"

// mayLose reports whether one such refusal can make a client miss records, and no other finding says so.
func (t *failureSum) mayLose() bool {
	dropped := t.Reason == ReasonSlowReader && t.Protocol == "nats"
	resets := t.Code == OffsetOutOfRange && t.About.Detail == wire.DetailBeyondEnd
	return dropped || resets
}

// needsDeleted reports whether a client keeps being refused because a stream is deleted.
func (s *Snapshot) needsDeleted(t *failureSum, st *adminv1.Stream) bool {
	noSuchStream := t.Reason == wire.CodeUnknownStream.String() || t.Reason == ReasonNoResponders
	if !noSuchStream || s.Named[st.Name] != nil || !t.isOngoing() {
		return false
	}
	return t.inStream(st)
}

// who returns a phrase that names the client of a refusal, such as `nats client "web" at 10.0.0.7 (user ann)`.
func (t *failureSum) who() string {
	who := strings.TrimSpace(t.Protocol + " client")
	if t.Client != "" {
		who += fmt.Sprintf(" %q", t.Client)
	}
	if t.Host.IsValid() {
		who += " at " + t.Host.String()
	}
	if t.User != "" {
		who += fmt.Sprintf(" (user %s)", t.User)
	}
	return who
}

// explainRefusal adds a finding for a refused client, with a remedy for the reason of the refusal.
func (s *Snapshot) explainRefusal(found *Findings, level string, t *failureSum) {
	who := t.who()
	if t.Topic != "" {
		found.add(level, "topic-missing", "cluster", "The %s asked %s for the missing topic %s, last %s ago.",
			who, t.nodeNames(), t.Topic, prose.Roughly(t.Ago)).
			because("%s", t.Words).
			do("To create it:", "stream", "create", operand(t.Topic), "--subject", t.Topic)
		return
	}
	code := t.Reason
	if t.Code != "" {
		code = t.Code
	}
	if code == ReasonOther {
		code = "an error"
	}
	f := found.add(level, "client-refused", "cluster", "The %s was refused with %s by %s: %s %s.",
		who, code, t.nodeNames(), prose.Plural(t.countInLast(FailureWindow), "time"), t.describePeriod()).
		because("%s", t.Words)
	if advice := s.adviceOnJWT(t); advice != "" {
		f.do(advice)
		return
	}
	switch t.Reason {
	case ReasonTLS:
		if t.About.Detail == wire.DetailDistrusted {
			f.do("Give the client the ca.crt of this cluster. Check that it dials a name or address in the node's certificate, and its clock.")
			return
		}
		f.do("Give the client TLS, the CA of the cluster, and a valid certificate or token.")
	case ReasonSlowReader:
		f.do("Make the client read faster, or reduce its prefetch.")
	case ReasonNoResponders:
		f.do("Start the service that should reply, or correct the subject. If a stream should store it, "+
			"add it to the subjects of one:", "stream", "ls")
	case wire.CodeOverloaded.String():
		if t.About.Detail == wire.DetailNoLeader {
			f.do("The client retries until the partition has a leader. See whether all nodes run:", "cluster", "status")
			return
		}
		if t.About.Detail == wire.DetailOutOfFiles {
			f.do("Raise LimitNOFILE= in its systemd unit, or ulimit -n. prlimit changes the limit of the running process.")
		}
		f.do("If that continues, see which clients take the connections or send most:", "client", "ls").
			do("See the usual causes:", "explain", t.Reason)
	case wire.CodeDenied.String():
		f.do("If the client should do that, add or restore its ACL. The audit log has recent changes. See the ACLs:",
			"acl", "ls")
	case wire.CodeAuth.String():
		f.do("Give the client a valid token or certificate, and restart it if it still uses an old one. See the valid tokens:",
			"token", "ls")
	case ReasonOther:
		if t.Code == OffsetOutOfRange {
			f.do("The client continues at auto.offset.reset, so it may have skipped or repeated records. " +
				"Find out where its offset came from, and seek it to the time of the last record that it has processed.")
			return
		}
		if t.About.Detail == wire.DetailNoConsumer {
			f.do("Create the consumer again. Somebody has deleted it, or it had no client for its inactive_threshold.")
			return
		}
		f.do("Correct that. To see whether the client is still connected:", "client", "ls", "--protocol", t.Protocol)
	default:
		f.do("Correct that. The reference has the usual causes:", "explain", t.Reason)
	}
}
