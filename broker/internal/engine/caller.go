package engine

import (
	"fmt"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/engine/groups"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/timeline"
	"github.com/tidewire/tidewire/proto/wire"
)

// Caller runs the operations of the engine for one client. Its methods check the client's permissions, and write each
// action and each refusal to the audit log. Only one goroutine at a time may use a Caller.
type Caller struct {
	engine    *Engine
	id        auth.Identity
	aclCache  access.Answers // cached decisions of the ACLs about the client
	unaudited bool           // see Unaudited
}

// As returns a Caller for the client with this identity.
func (en *Engine) As(id auth.Identity) *Caller { return &Caller{engine: en, id: id} }

// Unaudited returns a Caller that leaves its actions out of the audit log. It is for the admin API, which logs each
// call itself, with the request. Refusals are logged in any case.
func (c *Caller) Unaudited() *Caller { return &Caller{engine: c.engine, id: c.id, unaudited: true} }

// May returns an error if the client may not do something; see access.Guard.Authorize.
func (c *Caller) May(action auth.Action, resource string, subjects ...string) error {
	return c.engine.guard.Authorize(&c.aclCache, &c.id, action, resource, subjects...)
}

// Could reports whether May would allow something. It writes nothing to the audit log.
func (c *Caller) Could(action auth.Action, resource string, subjects ...string) bool {
	return c.MayUnaudited(action, resource, subjects...) == nil
}

// MayUnaudited decides like May, but writes no refusal to the audit log. It is for filtering a list: the client has not
// tried to use the items that are left out.
func (c *Caller) MayUnaudited(action auth.Action, resource string, subjects ...string) error {
	return c.engine.guard.Decide(&c.aclCache, &c.id, action, resource, subjects)
}

// Acted writes an action with its outcome to the audit log. details must contain no part of a record. Acted may wait
// for the log, so it must not be called on an event loop.
func (c *Caller) Acted(action auth.Action, resource, details string, err error) {
	if !c.unaudited {
		c.engine.guard.Audit.Acted(&c.id, string(action), resource, details, err)
	}
}

// user is the name of the client in the timeline.
func (c *Caller) user() string { return timeline.UserOf(c.id.Name, c.id.Remote) }

// ReadsAll reports whether the client may read every subject. With a custom authorizer nobody can tell, and the result
// is false. It writes nothing to the audit log.
func (c *Caller) ReadsAll() bool {
	_, standard := c.engine.Config().Authorizer.(auth.AllowClients)
	return standard && c.Could(auth.Read, "", access.Everything...)
}

// MayKnow returns an error if a request names a stream by its number, and the client may not know of that stream.
func (c *Caller) MayKnow(stream uint64) error {
	st := c.engine.Catalog.State().Streams[stream]
	if st == nil || !c.engine.guard.ByRules() {
		return nil // the request itself fails if there is no such stream
	}
	return c.May(auth.Describe, fmt.Sprintf("#%d", stream), st.AllSubjects()...)
}

// MayIndirectly checks the permission of a client for which the node acts, as it does for the dead letters of a queue.
// The node then publishes records with any key, so publishing is checked by MayForward. All else is checked by May.
func (c *Caller) MayIndirectly(action auth.Action, resource string, subjects ...string) error {
	if action == auth.Publish {
		return c.MayForward(subjects...)
	}
	return c.May(action, resource, subjects...)
}

// Stream returns the stream with this name, unless it is deleted, as far as this node knows. A client without the
// permission to describe it does not learn whether it exists.
func (c *Caller) Stream(state *catalog.State, name string) (*catalog.Stream, error) {
	if err := wire.ValidStreamName(name); err != nil {
		return nil, err
	}
	if err := c.May(auth.Describe, name, access.SubjectsOf(state, name)...); err != nil {
		return nil, err
	}
	st := state.Stream(name)
	if st == nil {
		return nil, catalog.UnknownStream(name, "does not exist: create it, or see the list of streams")
	}
	return st, nil
}

// Applicant returns the client's identity and permissions in the form that package consume needs.
func (c *Caller) Applicant() consume.Applicant {
	return consume.Applicant{
		ID:       c.id,
		May:      c.MayIndirectly,
		ByRules:  c.engine.guard.ByRules(),
		ReadsAll: c.ReadsAll(),
		MayShare: c.MayShareGroup,
		Reserve:  c.Reserve,
	}
}

// Groups returns the Kafka groups as the client uses them.
func (c *Caller) Groups() *groups.Client { return c.engine.Groups.For(c.id, c) }

// MayShareGroup returns an error if a Kafka group keeps the client from using this consumer name in the stream; see
// groups.Client.MayShare.
func (c *Caller) MayShareGroup(name string, st *catalog.Stream) error {
	return c.Groups().MayShare(name, st)
}
