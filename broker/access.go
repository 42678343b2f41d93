package broker

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// access is who may do what, as the catalog said at one time. It never changes.
type access struct {
	*cluster.Access
	policy *auth.Policy
}

// accessChanged takes over the rules and tokens from the catalog. The state machine calls it before the caller that changed them gets its
// answer, so this node decides by them from then on. Open connections notice it in their next sweep.
func (n *Node) accessChanged() {
	select {
	case <-n.catalogOpen:
	default:
		return // open calls it when the catalog is open
	}
	if n.certs == nil || n.clustered && !n.current.Load() {
		return // rulesKnown calls it later
	}
	n.rulesMu.Lock()
	defer n.rulesMu.Unlock()
	now := n.catalog.State().CurrentAccess()
	if old := n.access.Load(); old != nil && old.Access == now {
		return
	}
	a := &access{Access: now}
	var err error
	if a.policy, err = auth.NewPolicy(now.Version, now.Rules); err != nil {
		n.log.Error("the rules in the catalog cannot be used, so this node refuses everything: is it older than the other nodes?", zap.Error(err))
		a.policy, _ = auth.NewPolicy(now.Version, nil)
	}
	if old := n.access.Load(); old == nil || !slices.EqualFunc(old.Rules, now.Rules, func(a, b auth.Rule) bool { return a.ID == b.ID }) {
		who := auth.Administrators(now.Rules)
		n.log.Info("rules are in force; these clients can change them", zap.Int("rules", len(now.Rules)), zap.Strings("administrators", who[:min(len(who), mostAdministrators)]))
	}
	n.access.Store(a)
}

// mostAdministrators is how many names of administrators the log shows. If no administrator is left, a new certificate for one of these names
// can change the rules. It takes ca.key to make one.
const mostAdministrators = 10

// rulesKnown tells that the catalog is up to date. Before that, a node that joins has the rules of a new cluster, and one that starts again
// has those of its last run. They could let a client in that has lost its rights.
func (n *Node) rulesKnown() {
	n.current.Store(true)
	n.accessChanged()
}

// rules returns who may do what at present; nil: the node does not know it yet, or is open.
func (n *Node) rules() *access { return n.access.Load() }

// byRules reports whether the rules of the cluster decide. In a node without certificates nobody decides, and a Config.Authorizer goes
// before the rules.
func (n *Node) byRules() bool {
	_, standard := n.config().Authorizer.(auth.AllowClients)
	return n.certs != nil && standard
}

// authorize decides whether a client may do something. Every request on every port comes here.
//
// A Config.Authorizer decides by resource, which is the name of a stream, or "". The rules of the cluster know only subjects: those that are
// published or read, or all that the stream captures. known remembers their answers for this client.
//
// Errors: *auth.DeniedError; *wire.Error if the node does not know who the client is, or does not have the rules yet.
func (n *Node) authorize(known *answers, id *auth.Identity, action auth.Action, resource string, subjects ...string) error {
	err := n.decide(known, id, action, resource, subjects)
	if err != nil {
		n.audit.refused(id, action, resource, err)
	}
	return err
}

// actionConnect is the action of a client that says who it is. It is only in the audit log.
const actionConnect auth.Action = "connect"

func (n *Node) decide(known *answers, id *auth.Identity, action auth.Action, resource string, subjects []string) error {
	if n.certs != nil {
		if err := identified(id); err != nil {
			return err
		}
	}
	custom := n.config().Authorizer
	_, standard := custom.(auth.AllowClients)
	switch {
	case standard && n.certs == nil && action != auth.Peer:
		return nil
	case standard && n.certs != nil:
		rules := n.rules()
		if rules == nil {
			return errNoRules
		}
		known.renew(rules, id.Name)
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

// decide decides by the rules.
func (a *answers) decide(id *auth.Identity, action auth.Action, resource string, subjects []string) error {
	need, named := auth.RightAdmin, false // named: the client has named the subjects, so the error may repeat them
	switch action {
	case auth.Publish:
		need, named = auth.RightPublish, true
	case auth.Read:
		need, named = auth.RightRead, true
	case auth.CreateStream:
		need, named = auth.RightCreate, !strings.HasPrefix(resource, "#")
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
		return denied(id, action, resource, "a right to one of its subjects")
	default: // settings, profiles, rules and tokens concern the whole cluster
		subjects = nil
	}
	if len(subjects) == 0 {
		subjects = everything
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
				Advice: fmt.Sprintf("rule %d denies it; an administrator can remove the rule with `tidewire acl rm %[1]d`", d.Rule.ID)}
		case action == auth.Publish || action == auth.Read:
			return denied(id, action, resource, fmt.Sprintf("the right %s", need))
		case named || resource == "":
			return denied(id, action, resource, fmt.Sprintf("the right %s on %s", need, subject))
		}
		return denied(id, action, resource, fmt.Sprintf("the right %s on all its subjects", need))
	}
	return nil
}

var everything = []string{">"}

// denied is the error for a client that lacks a right. It says which one, so that an administrator can give it.
func denied(id *auth.Identity, action auth.Action, resource, lacks string) error {
	return &auth.DeniedError{Identity: id.String(), Action: action, Resource: resource,
		Advice: "it needs " + lacks + ", which an administrator can give with `tidewire acl allow`"}
}

var (
	// errNobody refuses a client that has not shown who it is.
	errNobody = &wire.Error{Code: wire.CodeAuth, Message: "this node has to know who you are: give the client a directory of certificates " +
		"(`tidewire cert client NAME` makes one) or a token (`tidewire token create NAME` makes one)"}
	// errNoRules refuses requests in a node of a cluster until its catalog is up to date.
	errNoRules = &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: time.Second,
		Message: "this node has just started and does not know yet who may do what: connect to another node, or again in a moment"}
)

// identified returns an error if the node does not know who the client is, or if the client is another node.
func identified(id *auth.Identity) error {
	switch {
	case id.Node:
		return &wire.Error{Code: wire.CodeAuth, Message: fmt.Sprintf(
			"the certificate of the node %s is only for connections between nodes: a client needs its own, which `tidewire cert client NAME` makes", id.Name)}
	case id.Name == "":
		return errNobody
	}
	return nil
}

// answers remembers what the rules have said about one client, as Casbin takes microseconds for each rule. It belongs to one goroutine.
type answers struct {
	by       *access // the rules that gave the answers; nil: there are no answers
	who      string
	filters  []string                 // the subjects of the rules that concern the client
	known    map[string]auth.Decision // by question
	question []byte                   // for reuse
}

// anyRight stands for any right to a part of the subject.
const anyRight auth.Right = ""

// mostAnswers is how many answers are remembered. Then the memory begins anew.
const mostAnswers = 1024

// renew forgets everything if the rules have changed.
func (a *answers) renew(now *access, who string) {
	if a.by != now || a.who != who {
		*a = answers{by: now, who: who, filters: now.policy.Filters(who), question: a.question}
	}
}

// ask returns whether the client has the right to all that subject, a filter, matches; with anyRight, whether it has a right to a part of
// it.
func (a *answers) ask(right auth.Right, subject string) bool {
	return a.decision(right, subject).Allowed
}

// decision answers as ask does, with the rule that decided. Rules tell two subjects apart only if one of their filters does. So a question
// consists of the right, and of how each filter meets the subject. A client that publishes to thousands of subjects asks few different questions.
func (a *answers) decision(right auth.Right, subject string) auth.Decision {
	q := append(a.question[:0], right...)
	for _, f := range a.filters {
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

// sees returns a function that reports whether a client may know of a stream. Only one goroutine at a time may call it. A Config.Authorizer
// is not asked, as it has decided about the list as a whole.
func (n *Node) sees(id *auth.Identity) func(*cluster.Stream) bool {
	if !n.byRules() {
		return func(*cluster.Stream) bool { return true }
	}
	known := new(answers)
	return func(st *cluster.Stream) bool { return n.decide(known, id, auth.Describe, st.Name, st.Subjects) == nil }
}

// subjectsOf returns what a living stream captures. If there is none of that name, it returns what a new one would capture: only clients
// with a right to that learn that the stream does not exist.
func subjectsOf(state *cluster.State, name string) []string {
	if st := state.Stream(name); st != nil {
		return st.Subjects
	}
	return newSubjects(name, nil)
}

// newSubjects returns what a new stream captures.
func newSubjects(name string, given []string) []string {
	if len(given) > 0 {
		return given
	}
	return []string{name, name + ".>"}
}
