// Package scope decides who may use a consumer. A consumer's scope is the subjects that it reads and writes. Every
// front end calls Authorize, with the scope as the leader of the consumer's partition has it.
package scope

import (
	"errors"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// Consumer is the scope of a consumer: all subjects that it reads and writes.
type Consumer struct {
	Reads      []string // filters
	DeadLetter string   `json:",omitempty"` // the subject of its dead letters; empty: none
	DeliverTo  string   `json:",omitempty"` // the subject to which it pushes its records; empty: none
}

// Equal reports whether two consumers read and write the same.
func (c Consumer) Equal(other Consumer) bool {
	return slices.Equal(c.Reads, other.Reads) && c.DeadLetter == other.DeadLetter && c.DeliverTo == other.DeliverTo
}

// ToLook returns the part of the scope for which a client needs permissions to only see the consumer.
func (c Consumer) ToLook() Consumer { return Consumer{Reads: c.Reads} }

// Reaches reports whether any of the filters can match a record of the stream. Two consumers with one name are the same
// if one reaches a stream of the other.
func Reaches(filters []string, st *catalog.Stream) bool {
	return slices.ContainsFunc(filters, func(f string) bool {
		return slices.ContainsFunc(st.AllSubjects(), func(s string) bool { return wire.Overlap(f, s) })
	})
}

// UseConsumer and SeeConsumer are the actions of a denial whose resource is a consumer.
const UseConsumer, SeeConsumer auth.Action = "use the consumer", "see the consumer"

// Rights returns an error if one client lacks a permission. It must not block.
type Rights = func(action auth.Action, resource string, subjects ...string) error

// Authorize returns an error unless a client may use the consumer with this name: join it, get and ack its records, or
// change, move, pause or remove it. has is the scope of the existing consumer, and next its scope after the request.
// Either is nil if there is no such consumer, and next also if the request changes no settings. The client needs the
// permissions for both scopes.
func Authorize(may Rights, name string, has, next *Consumer) error {
	if err := next.allowedBy(may); err != nil {
		return err
	}
	err := has.allowedBy(may)
	denied, ok := errors.AsType[*auth.DeniedError](err)
	switch {
	case !ok:
		return err
	case denied.Action == auth.Read: // the client may not see the consumer, so only the audit log names the subject
		return &auth.DeniedError{
			Identity: denied.Identity,
			Action:   UseConsumer,
			Resource: name,
			Advice:   "it needs the permission read on all that the consumer reads, which an administrator can give with `tidewire acl allow`",
		}
	}
	explained := *denied // the client has not named the subject, so the error says why it matters
	explained.Advice = fmt.Sprintf("consumer %q exists and uses that subject", name)
	if denied.Advice != "" {
		explained.Advice += "; " + denied.Advice
	}
	return &explained
}

// allowedBy returns an error unless a client may read and write all subjects of the scope. c may be nil.
func (c *Consumer) allowedBy(may Rights) error {
	if c == nil {
		return nil
	}
	err := may(auth.Read, "", c.Reads...)
	if err == nil && c.DeadLetter != "" {
		err = may(auth.Publish, "", c.DeadLetter)
	}
	if err == nil && c.DeliverTo != "" && !PrivateInbox(c.DeliverTo) {
		err = may(auth.Publish, "", c.DeliverTo)
	}
	return err
}

// PrivateInbox reports whether a filter or subject names the inbox on which one NATS client gets its replies. Clients
// need no permission for an inbox: it has a long random name, which only the receivers of the client's requests know.
func PrivateInbox[S ~string | ~[]byte](filter S) bool {
	const prefix, least = "_INBOX.", 20
	if len(filter) < len(prefix)+least || string(filter[:len(prefix)]) != prefix {
		return false
	}
	for _, c := range []byte(filter[len(prefix) : len(prefix)+least]) {
		if c == '.' || c == '*' || c == '>' {
			return false
		}
	}
	return true
}
