package protocol

import (
	"bytes"
	"strings"

	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/proto/wire"
)

// EventPrefix begins the subjects of advisories. They are ordinary subjects: clients subscribe and
// publish to them, and streams capture them.
const EventPrefix = "$JS.EVENT."

// OwnSubjects are the subjects that NATS itself uses. No stream stores them, except for advisories.
var OwnSubjects = []string{"$JS.>", "$SYS.>", "_INBOX.>", "_R_.>"}

// Reserved returns the entry of OwnSubjects that overlaps the filter, so that no stream may capture it; "" if none does.
func Reserved(filter string) string {
	if strings.HasPrefix(filter, EventPrefix) {
		return ""
	}
	for _, own := range OwnSubjects {
		if wire.Overlap(filter, own) {
			return own
		}
	}
	return ""
}

// MayBeStored reports whether a stream may store a message with this subject.
func MayBeStored(subject []byte) bool {
	if len(subject) == 0 {
		return false
	}
	if subject[0] != '$' && subject[0] != '_' {
		return true
	}
	return !ForJetStream(subject) &&
		!bytes.HasPrefix(subject, []byte("$SYS.")) &&
		!bytes.HasPrefix(subject, []byte("_INBOX.")) &&
		!bytes.HasPrefix(subject, []byte("_R_."))
}

// ForJetStream reports whether a message with this subject asks something of JetStream, as requests and acks do.
func ForJetStream(subject []byte) bool {
	return bytes.HasPrefix(subject, []byte("$JS.")) && !bytes.HasPrefix(subject, []byte(EventPrefix))
}

// StreamOf returns the stream name in the subject of a request: the token that follows the given number of tokens.
func StreamOf(subject []byte, tokens int) string {
	f := bytes.SplitN(subject, []byte("."), tokens+2)
	if len(f) <= tokens {
		return ""
	}
	return string(f[tokens])
}

// Literal reports whether messages can have the subject: it has no wildcard and no empty token.
func Literal[S ~string | ~[]byte](subject S) bool {
	start := 0
	for i := 0; i <= len(subject); i++ {
		if i < len(subject) && subject[i] != '.' {
			continue
		}
		isEmpty := i == start
		isWildcard := i == start+1 && (subject[start] == '*' || subject[start] == '>')
		if isEmpty || isWildcard {
			return false
		}
		start = i + 1
	}
	return true
}

// ValidFilter reports whether a client may subscribe to the filter.
func ValidFilter(filter string) bool {
	afterFullWildcard := false
	for token := range strings.SplitSeq(filter, ".") {
		if token == "" || afterFullWildcard {
			return false
		}
		afterFullWildcard = token == ">"
	}
	return true
}

// PrivateInbox reports whether a filter or subject is that of an inbox, on which one client gets its answers.
// Clients need no permission for these.
func PrivateInbox[S ~string | ~[]byte](filter S) bool { return scope.PrivateInbox(filter) }

// ShortInbox reports whether a filter has the form in which nats.go awaits the acks of asynchronous publishes, such as
// "_INBOX.bv3SeK.*". Such a name can be guessed, or be one that a person has chosen.
func ShortInbox(filter string) bool {
	const length = 6
	name, inbox := strings.CutPrefix(filter, "_INBOX.")
	return inbox && len(name) == length+len(".*") && name[length:] == ".*" && !strings.ContainsAny(name[:length], ".*>")
}

// Inbox reports whether a subject is meant for answers. Clients that do not use "_INBOX." by itself add
// their name, as in "_INBOX_shop.".
func Inbox(subject []byte) bool { return bytes.HasPrefix(subject, []byte("_INBOX")) }
