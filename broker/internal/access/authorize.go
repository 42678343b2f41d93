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

// Guard authenticates clients, and decides what they may do.
type Guard struct {
	*env.Env

	refreshing   sync.Mutex // held by RefreshCerts; guards refreshError
	refreshError string     // the last error that RefreshCerts has logged
	rulesMu      sync.Mutex // held while access is replaced
	access       atomic.Pointer[Rules]
	current      atomic.Bool // the catalog has been up to date since the node started
	newer        newerRules
	watched      watchedConns
	used         usedCredentials
	shutOut      atomic.Pointer[shutNames]
	Audit        *Audit
	Issuers      issuers.Set
}

// New returns the Guard of a node. It starts nothing.
func New(nodeEnv *env.Env) *Guard {
	return &Guard{Env: nodeEnv, used: usedCredentials{all: make(map[credentialID]*credentialUse)}}
}

// Rules is an immutable snapshot of the catalog's ACLs and tokens, with the policy that evaluates the ACLs.
type Rules struct {
	*catalog.Access
	policy *auth.Policy
}

// AccessChanged loads the ACLs and tokens from the catalog. The catalog's state machine calls it before the caller that
// changed them gets its answer, so this node applies them from then on. Open connections notice the change before their
// next record, or at their next regular check.
func (gd *Guard) AccessChanged() {
	select {
	case <-gd.CatalogOpen:
	default:
		return // the node calls it again when the catalog is open
	}
	gd.endRevoked()
	if gd.Certs == nil {
		return
	}
	if gd.Clustered && !gd.current.Load() {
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
		gd.Log.Error(
			"the ACLs in the catalog cannot be used, so this node refuses everything: is it older than the other nodes?", zap.Error(err))
		// Fail closed: a policy without ACLs allows nothing.
		a.policy, _ = auth.NewPolicy(now.Version, nil)
	}
	sameID := func(a, b auth.Rule) bool { return a.ID == b.ID }
	if old := gd.access.Load(); old == nil || !slices.EqualFunc(old.Rules, now.Rules, sameID) {
		who := auth.Administrators(now.Rules)
		for i := range who {
			who[i] = creds.HideTokens(who[i]) // a stored ACL may have a token as a name
		}
		gd.Log.Info("ACLs are in force; these clients can change them",
			zap.Int("rules", len(now.Rules)), zap.Strings("administrators", who[:min(len(who), maxLoggedAdmins)]))
	}
	gd.access.Store(a)
	if gd.ByRules() { // after the ACLs, because the engine uses them to find the streams of a changed quota
		gd.Usage.Set(now.Quotas, now.Rules, len(gd.Catalog.State().Nodes))
	}
}

// maxLoggedAdmins is how many names of administrators the log shows. They help if no administrator is left: with
// ca.key, an operator can make a certificate for one of these names, and change the ACLs with it.
const maxLoggedAdmins = 10

// RulesKnown notes that the catalog is up to date, and loads its ACLs. Before that, a joining node has the ACLs of a
// new cluster, and a restarted node has those of its last run. Either could admit a client that has lost its
// permissions.
func (gd *Guard) RulesKnown() {
	gd.current.Store(true)
	gd.AccessChanged()
}

// Rules returns the current ACLs. It returns nil if the node does not know them yet, or has no access control.
func (gd *Guard) Rules() *Rules { return gd.access.Load() }

// ByRules reports whether the cluster's ACLs decide about access. They do not in a node without certificates, which has
// no access control, or in one with a custom Config.Authorizer.
func (gd *Guard) ByRules() bool {
	_, standard := gd.Config().Authorizer.(auth.AllowClients)
	return gd.Certs != nil && standard
}

// Authorize decides whether a client may do something. Every request on every port comes here.
//
// A custom Config.Authorizer decides by resource, which is the name of a stream, or "". The cluster's ACLs decide only
// by subjects: those that are published or read, or all that the stream captures. known caches their answers for this
// client.
//
// Errors: *auth.DeniedError; *wire.Error if the node does not know who the client is, or does not have the rules yet.
func (gd *Guard) Authorize(
	known *Answers, id *auth.Identity, action auth.Action, resource string, subjects ...string,
) error {
	err := gd.Decide(known, id, action, resource, subjects)
	if err != nil {
		gd.Audit.Refused(id, action, resource, err)
	}
	return err
}

// actionConnect is the action in the audit log for a client that authenticates.
const actionConnect auth.Action = "connect"

// Decide does what Authorize does, but writes nothing to the audit log.
func (gd *Guard) Decide(
	known *Answers, id *auth.Identity, action auth.Action, resource string, subjects []string,
) error {
	if gd.Certs != nil {
		if err := gd.Known(id); err != nil {
			return err
		}
	}
	custom := gd.Config().Authorizer
	_, standard := custom.(auth.AllowClients)
	switch {
	case action != auth.Peer && gd.joining():
		// Other nodes are exempt, because they bring the catalog that this node waits for.
		return errJoining
	case standard && gd.Certs == nil && action != auth.Peer: // an open node
		return nil
	case standard && gd.Certs != nil:
		// The node has certificates and no custom Authorizer, so the cluster's ACLs decide.
		rules := gd.Rules()
		if rules == nil {
			return ErrNoRules
		}
		known.resetIfStale(rules, id.Principal())
		return known.decide(id, action, resource, subjects)
	}
	// Config.Authorizer decides the rest. It is asked once for each subject of a publish or a read, and for the
	// resource of any other action.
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
	// With ACLs, the node refuses requests for longer: until it has them.
	if gd.current.Load() || !gd.Clustered || gd.ByRules() {
		return false
	}
	me := gd.Catalog.State().Nodes[gd.Identity.Node]
	return me == nil || me.Incarnation < gd.Identity.Incarnation
}

// decide decides by the ACLs. An error says which permission is missing, but names only subjects that the client may
// know.
func (a *Answers) decide(id *auth.Identity, action auth.Action, resource string, subjects []string) error {
	need := auth.RightAdmin
	named := false // the client has named the subjects, so the error may repeat them
	switch action {
	case auth.Publish:
		need = auth.RightPublish
		named = true
	case auth.Read:
		need = auth.RightRead
		named = true
	case auth.CreateStream:
		need = auth.RightCreate
		named = !strings.HasPrefix(resource, "#") // "#12" names a stream by its ID
	case auth.UpdateStream, auth.DeleteStream:
		need = auth.RightCreate
	case auth.TransferLeadership, auth.EraseRecords: // these need the admin permission on the subjects
	case auth.ChangeConsumer:
		return nil // the admin API then asks for permission to read its subjects
	case auth.DescribeNode:
		return nil // every client that is known may look at the nodes
	case auth.Describe:
		if resource == "" { // the list, which leaves out what the client may not see
			return nil
		}
		if slices.ContainsFunc(subjects, func(subject string) bool { return a.allows(anyRight, subject) }) {
			return nil
		}
		return denied(id, action, resource, "a permission to one of its subjects")
	default: // settings, profiles, rules and tokens concern the whole cluster
		subjects = nil
	}
	if len(subjects) == 0 {
		// An action without subjects needs the permission on all subjects.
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
			return &auth.DeniedError{
				Identity: id.String(),
				Action:   action,
				Resource: resource,
				Advice: fmt.Sprintf(
					"ACL %d denies it; an administrator can remove the ACL with `tidewire acl rm %[1]d`", d.Rule.ID),
			}
		case action == auth.Publish || action == auth.Read:
			return denied(id, action, resource, fmt.Sprintf("the permission %s", need))
		case named || resource == "":
			return denied(id, action, resource,
				fmt.Sprintf("the permission %s on %s", need, auth.SubjectFor(subject, subjects)))
		}
		// The subjects are those of an existing stream, which the client may not be allowed to know.
		return denied(id, action, resource, fmt.Sprintf("the permission %s on all its subjects", need))
	}
	return nil
}

// Everything is the filter that matches all subjects.
var Everything = []string{">"}

// denied returns the error for a client that lacks a permission. It names the permission, so that an administrator can
// grant it.
func denied(id *auth.Identity, action auth.Action, resource, lacks string) error {
	return &auth.DeniedError{
		Identity: id.String(),
		Action:   action,
		Resource: resource,
		Advice:   "it needs " + lacks + ", which an administrator can give with `tidewire acl allow`",
	}
}

var (
	// errAnonymous refuses a client that has not authenticated.
	errAnonymous = &wire.Error{
		Code: wire.CodeAuth,
		Message: "this node has to know who you are: give the client a directory of certificates " +
			"(`tidewire cert client NAME` makes one) or a token (`tidewire token create NAME` makes one)",
	}
	errJoining = &wire.Error{
		Code:       wire.CodeOverloaded,
		Bits:       wire.ErrorRetriable,
		RetryAfter: time.Second,
		Detail:     wire.DetailStarting,
		Message: "this node does not have the catalog of its cluster yet: " +
			"try again, or use another node. If this lasts, start the nodes that are down",
	}
	// ErrNoRules refuses requests in a node of a cluster until its catalog is up to date. Any client gets it, so it
	// names no nodes and no cause.
	ErrNoRules = &wire.Error{
		Code:       wire.CodeOverloaded,
		Bits:       wire.ErrorRetriable,
		RetryAfter: time.Second,
		Detail:     wire.DetailStarting,
		Message: "this node cannot check permissions, because it has not caught up with a leader of the catalog since its start: " +
			"try again, or use another node. If this lasts, start the nodes that are down, and read the node logs",
	}
)

// Identified returns an error if the node does not know who the client is, or if the client is another node.
func Identified(id *auth.Identity) error {
	switch {
	case id.Node:
		return &wire.Error{
			Code: wire.CodeAuth,
			Message: fmt.Sprintf(
				"the certificate of the node %s is only for connections between nodes: a client needs its own, which `tidewire cert client NAME` makes", id.Name),
		}
	case id.Name == "":
		return errAnonymous
	}
	return nil
}

// Answers caches the decisions of the ACLs for one client, because the policy engine (Casbin) takes microseconds for
// each ACL. It belongs to one goroutine.
type Answers struct {
	by        *Rules                   // the rules that gave the answers; nil: there are no answers
	who       string                   // a principal
	Filters   []string                 // the subjects of the rules that concern the client
	known     map[string]auth.Decision // by the key from cacheKey
	keyBuffer []byte                   // the buffer of cacheKey
}

// anyRight asks whether the client has any permission on some part of a subject.
const anyRight auth.Right = ""

// maxAnswers is how many decisions Answers caches. After that it starts with an empty cache.
const maxAnswers = 1024

// resetIfStale empties the cache if the ACLs or the client have changed.
func (a *Answers) resetIfStale(now *Rules, who string) {
	if a.by != now || a.who != who {
		*a = Answers{by: now, who: who, Filters: now.policy.Filters(who), keyBuffer: a.keyBuffer}
	}
}

// allows reports whether the client has a permission on all subjects that the filter subject matches. With anyRight, it
// reports whether the client has any permission on some of them.
func (a *Answers) allows(right auth.Right, subject string) bool {
	return a.decision(right, subject).Allowed
}

// cacheKey returns the key under which a decision is cached. The key is valid until the next call.
//
// The ACLs treat two subjects differently only if one of their filters does. So the key consists of the permission, and
// of whether each filter covers, overlaps or misses the subject. A client that publishes to thousands of subjects then
// needs only a few keys.
func (a *Answers) cacheKey(right auth.Right, subject string) []byte {
	q := append(a.keyBuffer[:0], right...)
	if right == anyRight { // the answer also depends on which part of the subject each filter meets
		a.keyBuffer = append(append(q, ' '), subject...)
		return a.keyBuffer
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
	a.keyBuffer = q
	return q
}

// decision answers the same question as allows, and also returns the ACL that decided.
func (a *Answers) decision(right auth.Right, subject string) auth.Decision {
	q := a.cacheKey(right, subject)
	if d, known := a.known[string(q)]; known {
		return d
	}
	var d auth.Decision
	if right == anyRight {
		d.Allowed = a.by.policy.Sees(a.who, subject)
	} else {
		d = a.by.policy.Decide(a.who, right, subject)
	}
	if a.known == nil || len(a.known) >= maxAnswers {
		a.known = make(map[string]auth.Decision)
	}
	a.known[string(q)] = d
	return d
}

// Sees returns a function that reports whether a client may know of a stream. Only one goroutine at a time may call it.
// A Config.Authorizer is not asked, as it has decided about the list as a whole.
func (gd *Guard) Sees(id *auth.Identity) func(*catalog.Stream) bool {
	if !gd.ByRules() {
		return func(*catalog.Stream) bool { return true }
	}
	known := new(Answers)
	return func(st *catalog.Stream) bool {
		return gd.Decide(known, id, auth.Describe, st.Name, st.AllSubjects()) == nil
	}
}

// SubjectsOf returns all subjects of a stream. If no stream has that name, it returns the subjects that a new one would
// capture, so only clients with a permission on those learn that the stream does not exist.
func SubjectsOf(state *catalog.State, name string) []string {
	if st := state.Stream(name); st != nil {
		return st.AllSubjects()
	}
	return NewSubjects(name, nil)
}

// NewSubjects returns the subjects that a new stream captures: the given ones, or by default its name and all below it.
func NewSubjects(name string, given []string) []string {
	if len(given) > 0 {
		return given
	}
	return []string{name, name + ".>"}
}
