package access

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/auth/issuers"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// Guard decides who a client is and what it may do.
type Guard struct {
	*env.Env

	refreshing   sync.Mutex // held by RefreshCerts; guards refreshError
	refreshError string     // the error that the log has already
	rulesMu      sync.Mutex // held while access is replaced
	access       atomic.Pointer[Rules]
	current      atomic.Bool // the catalog has been up to date since the node started
	newer        newerRules
	watched      watched
	used         used
	shut         atomic.Pointer[shutNames]
	Audit        *Audit
	Issuers      issuers.Set
}

// New returns the Guard of a node. It starts nothing.
func New(nodeEnv *env.Env) *Guard {
	return &Guard{Env: nodeEnv, used: used{all: make(map[credentialID]*use)}}
}

// Rules is who may do what, as the catalog said at one time. It never changes.
type Rules struct {
	*catalog.Access
	policy *auth.Policy
}

// AccessChanged takes over the rules and tokens from the catalog. The state machine calls it before the caller that changed them gets its
// answer, so this node decides by them from then on. Open connections notice it before their next record, or in their next sweep.
func (gd *Guard) AccessChanged() {
	select {
	case <-gd.CatalogOpen:
	default:
		return // open calls it when the catalog is open
	}
	gd.endRevoked()
	if gd.Certs == nil || gd.Clustered && !gd.current.Load() {
		return // RulesKnown calls it later
	}
	gd.rulesMu.Lock()
	defer gd.rulesMu.Unlock()
	now := gd.Catalog.State().CurrentAccess()
	if old := gd.access.Load(); old != nil && old.Access == now {
		return
	}
	a := &Rules{Access: now}
	var err error
	a.policy, err = auth.NewPolicy(now.Version, now.Rules)
	if err != nil {
		gd.Log.Error("the ACLs in the catalog cannot be used, so this node refuses everything: is it older than the other nodes?", zap.Error(err))
		a.policy, _ = auth.NewPolicy(now.Version, nil)
	}
	if old := gd.access.Load(); old == nil || !slices.EqualFunc(old.Rules, now.Rules, func(a, b auth.Rule) bool { return a.ID == b.ID }) {
		who := auth.Administrators(now.Rules)
		for i := range who {
			who[i] = creds.HideTokens(who[i]) // a stored rule may have one as a name
		}
		gd.Log.Info("ACLs are in force; these clients can change them", zap.Int("rules", len(now.Rules)), zap.Strings("administrators", who[:min(len(who), mostAdministrators)]))
	}
	gd.access.Store(a)
	if gd.ByRules() { // after the rules: the engine finds the streams of a quota by them when its terms are new
		gd.Usage.Set(now.Quotas, now.Rules, len(gd.Catalog.State().Nodes))
	}
}

// mostAdministrators is how many names of administrators the log shows. If no administrator is left, a new certificate for one of these names
// can change the rules. It takes ca.key to make one.
const mostAdministrators = 10

// RulesKnown tells that the catalog is up to date. Before that, a node that joins has the rules of a new cluster, and one that starts again
// has those of its last run. They could let a client in that has lost its rights.
func (gd *Guard) RulesKnown() {
	gd.current.Store(true)
	gd.AccessChanged()
}

// Rules returns who may do what at present; nil: the node does not know it yet, or is open.
func (gd *Guard) Rules() *Rules { return gd.access.Load() }

// ByRules reports whether the rules of the cluster decide. In a node without certificates nobody decides, and a Config.Authorizer goes
// before the rules.
func (gd *Guard) ByRules() bool {
	_, standard := gd.Config().Authorizer.(auth.AllowClients)
	return gd.Certs != nil && standard
}

// Authorize decides whether a client may do something. Every request on every port comes here.
//
// A Config.Authorizer decides by resource, which is the name of a stream, or "". The rules of the cluster know only subjects: those that are
// published or read, or all that the stream captures. known remembers their answers for this client.
//
// Errors: *auth.DeniedError; *wire.Error if the node does not know who the client is, or does not have the rules yet.
func (gd *Guard) Authorize(known *Answers, id *auth.Identity, action auth.Action, resource string, subjects ...string) error {
	err := gd.Decide(known, id, action, resource, subjects)
	if err != nil {
		gd.Audit.Refused(id, action, resource, err)
	}
	return err
}

// actionConnect is the action of a client that says who it is. It is only in the audit log.
const actionConnect auth.Action = "connect"

func (gd *Guard) Decide(known *Answers, id *auth.Identity, action auth.Action, resource string, subjects []string) error {
	if gd.Certs != nil {
		if err := gd.Known(id); err != nil {
			return err
		}
	}
	custom := gd.Config().Authorizer
	_, standard := custom.(auth.AllowClients)
	switch {
	case action != auth.Peer && gd.joining():
		return errJoining
	case standard && gd.Certs == nil && action != auth.Peer:
		return nil
	case standard && gd.Certs != nil:
		rules := gd.Rules()
		if rules == nil {
			return errNoRules
		}
		known.renew(rules, id.Principal())
		return known.decide(id, action, resource, subjects)
	}
	if action != auth.Publish && action != auth.Read {
		return custom.Authorize(id, action, []byte(resource))
	}
	for _, subject := range subjects {
		if err := custom.Authorize(id, action, []byte(subject)); err != nil {
			return err
		}
	}
	return nil
}

// joining reports whether the catalog has not reached the entry that added this node. It may then lack any stream.
func (gd *Guard) joining() bool {
	if gd.current.Load() || !gd.Clustered || gd.ByRules() { // the last waits longer, for its rules
		return false
	}
	me := gd.Catalog.State().Nodes[gd.Identity.Node]
	return me == nil || me.Incarnation < gd.Identity.Incarnation
}

// decide decides by the rules.
func (a *Answers) decide(id *auth.Identity, action auth.Action, resource string, subjects []string) error {
	need, named := auth.RightAdmin, false // named: the client has named the subjects, so the error may repeat them
	switch action {
	case auth.Publish:
		need = auth.RightPublish
		named = true
	case auth.Read:
		need = auth.RightRead
		named = true
	case auth.CreateStream:
		need = auth.RightCreate
		named = !strings.HasPrefix(resource, "#")
	case auth.UpdateStream, auth.DeleteStream:
		need = auth.RightCreate
	case auth.TransferLeadership, auth.EraseRecords:
	case auth.ChangeConsumer:
		return nil // the admin API then asks for the right to read its subjects
	case auth.DescribeNode:
		return nil // every client that is known may look at the nodes
	case auth.Describe:
		if resource == "" { // the list, which leaves out what the client may not see
			return nil
		}
		if slices.ContainsFunc(subjects, func(subject string) bool { return a.ask(anyRight, subject) }) {
			return nil
		}
		return denied(id, action, resource, "a permission to one of its subjects")
	default: // settings, profiles, rules and tokens concern the whole cluster
		subjects = nil
	}
	if len(subjects) == 0 {
		subjects = Everything
	}
	for _, subject := range subjects {
		d := a.decision(need, subject)
		if d.Allowed {
			continue
		}
		if action == auth.Publish || action == auth.Read {
			resource = subject
		}
		switch {
		case d.Rule != nil: // no rule that allows it would help
			return &auth.DeniedError{Identity: id.String(), Action: action, Resource: resource,
				Advice: fmt.Sprintf("ACL %d denies it; an administrator can remove the ACL with `tidewire acl rm %[1]d`", d.Rule.ID)}
		case action == auth.Publish || action == auth.Read:
			return denied(id, action, resource, fmt.Sprintf("the permission %s", need))
		case named || resource == "":
			return denied(id, action, resource, fmt.Sprintf("the permission %s on %s", need, auth.SubjectFor(subject, subjects)))
		}
		return denied(id, action, resource, fmt.Sprintf("the permission %s on all its subjects", need))
	}
	return nil
}

var Everything = []string{">"}

// denied is the error for a client that lacks a right. It says which one, so that an administrator can give it.
func denied(id *auth.Identity, action auth.Action, resource, lacks string) error {
	return &auth.DeniedError{Identity: id.String(), Action: action, Resource: resource,
		Advice: "it needs " + lacks + ", which an administrator can give with `tidewire acl allow`"}
}

var (
	// errNobody refuses a client that has not shown who it is.
	errNobody = &wire.Error{Code: wire.CodeAuth, Message: "this node has to know who you are: give the client a directory of certificates " +
		"(`tidewire cert client NAME` makes one) or a token (`tidewire token create NAME` makes one)"}
	errJoining = &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: time.Second,
		Detail: wire.DetailStarting, Message: "this node does not have the catalog of its cluster yet: " +
			"try again, or use another node. If this lasts, start the nodes that are down"}
	// errNoRules refuses requests in a node of a cluster until its catalog is up to date. Any client gets it, so it
	// names no nodes and no cause.
	errNoRules = &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: time.Second, Detail: wire.DetailStarting,
		Message: "this node cannot check permissions, because it has not caught up with a leader of the catalog since its start: " +
			"try again, or use another node. If this lasts, start the nodes that are down, and read the node logs"}
)

// Identified returns an error if the node does not know who the client is, or if the client is another node.
func Identified(id *auth.Identity) error {
	switch {
	case id.Node:
		return &wire.Error{Code: wire.CodeAuth, Message: fmt.Sprintf(
			"the certificate of the node %s is only for connections between nodes: a client needs its own, which `tidewire cert client NAME` makes", id.Name)}
	case id.Name == "":
		return errNobody
	}
	return nil
}

// Answers remembers what the rules have said about one client, as Casbin takes microseconds for each rule. It belongs to one goroutine.
type Answers struct {
	by       *Rules                   // the rules that gave the answers; nil: there are no answers
	who      string                   // a principal
	Filters  []string                 // the subjects of the rules that concern the client
	known    map[string]auth.Decision // by question
	question []byte                   // for reuse
}

// anyRight stands for any right to a part of the subject.
const anyRight auth.Right = ""

// mostAnswers is how many answers are remembered. Then the memory begins anew.
const mostAnswers = 1024

// renew forgets everything if the rules have changed.
func (a *Answers) renew(now *Rules, who string) {
	if a.by != now || a.who != who {
		*a = Answers{by: now, who: who, Filters: now.policy.Filters(who), question: a.question}
	}
}

// ask returns whether the client has the right to all that subject, a filter, matches; with anyRight, whether it has a right to a part of
// it.
func (a *Answers) ask(right auth.Right, subject string) bool {
	return a.decision(right, subject).Allowed
}

// questionFor returns the key of an answer, which is valid until the next call. Rules tell two subjects apart only if one of their filters does.
// So a question consists of the right, and of how each filter meets the subject. A client that publishes to thousands of subjects asks few
// different questions.
func (a *Answers) questionFor(right auth.Right, subject string) []byte {
	q := append(a.question[:0], right...)
	if right == anyRight { // the answer also depends on which part of the subject each filter meets
		a.question = append(append(q, ' '), subject...)
		return a.question
	}
	for _, f := range a.Filters {
		switch {
		case wire.Covers(f, subject):
			q = append(q, '>')
		case wire.Overlap(f, subject):
			q = append(q, '*')
		default:
			q = append(q, '.')
		}
	}
	a.question = q
	return q
}

// decision answers as ask does, with the rule that decided.
func (a *Answers) decision(right auth.Right, subject string) auth.Decision {
	q := a.questionFor(right, subject)
	if d, known := a.known[string(q)]; known {
		return d
	}
	var d auth.Decision
	if right == anyRight {
		d.Allowed = a.by.policy.Sees(a.who, subject)
	} else {
		d = a.by.policy.Decide(a.who, right, subject)
	}
	if a.known == nil || len(a.known) >= mostAnswers {
		a.known = make(map[string]auth.Decision)
	}
	a.known[string(q)] = d
	return d
}

// Sees returns a function that reports whether a client may know of a stream. Only one goroutine at a time may call it. A Config.Authorizer
// is not asked, as it has decided about the list as a whole.
func (gd *Guard) Sees(id *auth.Identity) func(*catalog.Stream) bool {
	if !gd.ByRules() {
		return func(*catalog.Stream) bool { return true }
	}
	known := new(Answers)
	return func(st *catalog.Stream) bool {
		return gd.Decide(known, id, auth.Describe, st.Name, st.AllSubjects()) == nil
	}
}

// SubjectsOf returns all subjects of a living stream. If there is none of that name, it returns what a new one would capture: only clients
// with a right to that learn that the stream does not exist.
func SubjectsOf(state *catalog.State, name string) []string {
	if st := state.Stream(name); st != nil {
		return st.AllSubjects()
	}
	return NewSubjects(name, nil)
}

// NewSubjects returns what a new stream captures.
func NewSubjects(name string, given []string) []string {
	if len(given) > 0 {
		return given
	}
	return []string{name, name + ".>"}
}
