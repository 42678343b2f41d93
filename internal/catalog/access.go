package catalog

import (
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
)

// Limits of tokens.
const (
	MaxTokens        = 1000
	MaxTokenLifetime = 10 * 365 * 24 * time.Hour

	tokenIDLength = 8 // creds.NewToken makes such ids
)

// Access holds the cluster's access control: ACL rules, tokens, quotas and revoked keys. A published Access never
// changes.
type Access struct {
	Version  uint64      `json:"version"` // counts changes
	NextRule uint64      `json:"next_rule"`
	Rules    []auth.Rule `json:"rules"` // sorted by id
	Tokens   []Token     `json:"tokens,omitempty"`

	Quotas []auth.Quota `json:"quotas,omitempty"` // sorted by Who

	Revoked []Revocation `json:"revoked,omitempty"` // sorted by Key
}

// Token is what the catalog knows of a token (creds.Token). It does not know the secret.
type Token struct {
	ID      string `json:"id"`
	Name    string `json:"name"`           // who the holder is; empty for a node
	Node    bool   `json:"node,omitempty"` // lets nodes join, and nothing else
	Hash    []byte `json:"hash"`           // creds.Token.Hash
	Created int64  `json:"created"`        // Unix ms
	Expires int64  `json:"expires"`        // Unix ms
}

// defaultAccess is the Access of a cluster in which nobody has changed it.
var defaultAccess = &Access{NextRule: 2, Rules: auth.DefaultRules()}

// CurrentAccess returns who may do what. The caller must not change it. Version tells whether it has changed.
func (s *State) CurrentAccess() *Access {
	if s.Access == nil {
		return defaultAccess
	}
	return s.Access
}

// Token returns the token with that id, or nil. It may have expired.
func (a *Access) Token(id string) *Token {
	if i := slices.IndexFunc(a.Tokens, func(t Token) bool { return t.ID == id }); i >= 0 {
		return &a.Tokens[i]
	}
	return nil
}

// Verify returns the token that a client or a node shows. It returns nil if the catalog does not have the token, if the
// secret is wrong, or if the token has expired.
func (a *Access) Verify(shown creds.Token, now time.Time) *Token {
	t := a.Token(shown.ID)
	hash := shown.Hash()
	if t == nil || now.UnixMilli() >= t.Expires || subtle.ConstantTimeCompare(hash[:], t.Hash) != 1 {
		return nil
	}
	return t
}

// Reasons of an *AccessError. It can also have ErrLimit.
var (
	ErrLockout     = errors.New("cluster: nobody could change the ACLs")
	ErrUnknownRule = errors.New("cluster: unknown ACL")
	ErrToken       = errors.New("cluster: invalid token")
)

// AccessError says why a change of rules or tokens was refused, and what to do.
type AccessError struct {
	Detail string
	reason error
}

func (e *AccessError) Error() string { return e.Detail }
func (e *AccessError) Unwrap() error { return e.reason }

// changeAccess applies a command that changes Access.
func changeAccess(s *State, cmd *command) (*State, result) {
	old := s.CurrentAccess()
	a := *old
	var r result
	var changed bool
	switch cmd.Op {
	case opAddRules:
		r, changed = a.addRules(cmd)
	case opRemoveRules:
		r, changed = a.removeRules(cmd)
	case opAddToken:
		r, changed = a.addToken(cmd)
	case opRevokeToken:
		r, changed = a.revokeToken(cmd)
	case opSetQuota:
		r, changed = a.setQuota(cmd)
	case opRevokeKey, opForgetNode:
		r, changed = a.revoke(cmd)
	}
	if r.err != nil || !changed {
		return s, r
	}
	a.Version++
	next := *s
	next.Access = &a
	return &next, r
}

// addRules adds the rules that are missing, and returns all of them with their ids.
func (a *Access) addRules(cmd *command) (r result, changed bool) {
	a.Rules = slices.Clone(a.Rules)
	for _, rule := range cmd.Rules {
		i := slices.IndexFunc(a.Rules, func(old auth.Rule) bool { return old.Same(&rule) })
		if i < 0 {
			rule.ID = a.NextRule
			a.NextRule++
			i = len(a.Rules)
			a.Rules = append(a.Rules, rule)
			changed = true
		}
		r.rules = append(r.rules, a.Rules[i])
	}
	switch {
	case !changed: // a repeated command must succeed, so skip the checks
	case len(a.Rules) > auth.MaxRules:
		r.err = &AccessError{
			Detail: fmt.Sprintf(
				"there would be %d ACLs, and the limit is %d: "+
					"remove some, or give a permission to a role instead of to each client",
				len(a.Rules), auth.MaxRules),
			reason: ErrLimit,
		}
	default:
		r.err = a.checkLockout(cmd)
	}
	return r, changed
}

// checkLockout returns an error if nobody could change the rules after cmd, or if the client that asks for cmd could
// not. The second test matters because rules can name clients that do not exist. If the asking client keeps its
// permission, at least one real client has it.
func (a *Access) checkLockout(cmd *command) error {
	with := "with this ACL"
	why := "it denies the admin permission on > to every administrator"
	if cmd.Op == opRemoveRules {
		with = "without this ACL"
		why = "first give somebody else the admin permission on >"
	}
	switch {
	case !auth.Administered(a.Rules):
		return &AccessError{Detail: with + " nobody could change the ACLs any more: " + why, reason: ErrLockout}
	case cmd.By != "" && !auth.Administers(a.Rules, cmd.By):
		return &AccessError{
			Detail: fmt.Sprintf(
				"%s you, %s, could not change the ACLs any more: "+
					"let another administrator make the change, which proves that there is one",
				with, auth.NameIn(cmd.By)),
			reason: ErrLockout,
		}
	case cmd.ByIssuer && !auth.AdministeredLocally(a.Rules):
		return &AccessError{
			Detail: with + " only the users of issuers could change the ACLs: " +
				"keep an administrator for whom `tidewire cert client` " +
				"can make a certificate, for the day on which the issuer is down",
			reason: ErrLockout,
		}
	}
	return nil
}

// removeRules removes rules, and returns them. A rule that was removed before is left out.
func (a *Access) removeRules(cmd *command) (r result, changed bool) {
	for _, rule := range cmd.Rules {
		if rule.ID == 0 || rule.ID >= a.NextRule {
			err := &AccessError{Detail: fmt.Sprintf("there is no ACL %d", rule.ID), reason: ErrUnknownRule}
			return result{err: err}, false
		}
	}
	var kept []auth.Rule
	for _, rule := range a.Rules {
		if slices.ContainsFunc(cmd.Rules, func(gone auth.Rule) bool { return gone.ID == rule.ID }) {
			r.rules = append(r.rules, rule)
		} else {
			kept = append(kept, rule)
		}
	}
	a.Rules = kept
	if len(r.rules) == 0 {
		return r, false
	}
	r.err = a.checkLockout(cmd)
	return r, true
}

// addToken adds a token, and drops those that have expired.
func (a *Access) addToken(cmd *command) (r result, changed bool) {
	if old := a.Token(cmd.Token.ID); old != nil {
		// The same id with the same secret is a repeated command.
		if subtle.ConstantTimeCompare(old.Hash, cmd.Token.Hash) == 1 {
			return result{token: old}, false
		}
		err := &AccessError{Detail: "another token has the same id: make a new one", reason: ErrToken}
		return result{err: err}, false
	}
	t := *cmd.Token
	t.Created = cmd.Now
	t.Expires = cmd.Now + cmd.Lifetime
	expired := func(t Token) bool { return t.Expires <= cmd.Now }
	a.Tokens = append(slices.DeleteFunc(slices.Clone(a.Tokens), expired), t)
	if len(a.Tokens) > MaxTokens {
		detail := fmt.Sprintf("there are already %d tokens, which is the limit: revoke those that nobody uses", MaxTokens)
		return result{err: &AccessError{Detail: detail, reason: ErrLimit}}, false
	}
	return result{token: &t}, true
}

// revokeToken removes a token, and returns it.
func (a *Access) revokeToken(cmd *command) (r result, changed bool) {
	old := a.Token(cmd.Token.ID)
	if old == nil {
		return result{}, false
	}
	a.Tokens = slices.DeleteFunc(slices.Clone(a.Tokens), func(t Token) bool { return t.ID == old.ID })
	if len(a.Tokens) == 0 {
		a.Tokens = nil // the same value as after restoring a snapshot
	}
	return result{token: old}, true
}

// By names the client that changes the rules. The change is refused if that client could not change the rules
// afterwards.
func By(name string) Option { return func(c *command) { c.By = name } }

// ByIssuer names the holder of a JWT as the client that changes the rules, as By does. The change is also refused if
// all remaining administrators would depend on an issuer.
func ByIssuer(principal string) Option {
	return func(c *command) {
		c.By = principal
		c.ByIssuer = true
	}
}

// AddRules adds rules, whose ids are ignored, and returns them with their new ids. A rule that already exists keeps its
// id, so the call can be repeated. Either all rules are added or none.
//
// Errors: auth.ErrRule; *AccessError with ErrLimit or ErrLockout; errors of package raft.
func (c *Catalog) AddRules(ctx context.Context, rules []auth.Rule, options ...Option) ([]auth.Rule, error) {
	cmd := command{Op: opAddRules}
	for _, rule := range rules {
		if err := rule.Check(); err != nil {
			return nil, err
		}
		cmd.Rules = append(cmd.Rules, rule.Normal())
	}
	r, err := c.propose(ctx, cmd, options...)
	return r.rules, err
}

// RemoveRules removes rules by id, and returns those that it has removed. A rule that was removed before does no harm,
// so the call can be repeated.
//
// Errors: *AccessError with ErrUnknownRule or ErrLockout, and then no rule is removed; those of AddRules.
func (c *Catalog) RemoveRules(ctx context.Context, ids []uint64, options ...Option) ([]auth.Rule, error) {
	cmd := command{Op: opRemoveRules}
	for _, id := range ids {
		cmd.Rules = append(cmd.Rules, auth.Rule{ID: id})
	}
	r, err := c.propose(ctx, cmd, options...)
	return r.rules, err
}

// AddToken adds a token that is valid for lifetime, and returns it with its times. t must have ID, Hash, and either
// Name or Node.
//
// Errors: *AccessError with ErrToken or ErrLimit; those of AddRules.
func (c *Catalog) AddToken(ctx context.Context, t Token, lifetime time.Duration, options ...Option) (*Token, error) {
	bad := func(format string, args ...any) (*Token, error) {
		return nil, &AccessError{Detail: fmt.Sprintf(format, args...), reason: ErrToken}
	}
	switch {
	case len(t.ID) != tokenIDLength || len(t.Hash) == 0:
		return bad("the token has no id or no secret")
	case t.Node && t.Name != "":
		return bad("a token that lets nodes join is for no client: leave out the name")
	case lifetime < time.Millisecond || lifetime > MaxTokenLifetime:
		return bad("a token cannot be valid for %s: use up to 10 years", lifetime)
	}
	if !t.Node {
		if err := creds.ValidName(t.Name); err != nil {
			return bad("%v", err)
		}
	}
	r, err := c.propose(ctx, command{Op: opAddToken, Token: &t, Lifetime: lifetime.Milliseconds()}, options...)
	return r.token, err
}

// RevokeToken removes a token, and returns it. It returns nil if there is none with that id: it may have expired or
// have been revoked before.
//
// Errors: *AccessError with ErrToken if id cannot be that of a token; those of AddRules.
func (c *Catalog) RevokeToken(ctx context.Context, id string, options ...Option) (*Token, error) {
	if len(id) != tokenIDLength { // the error does not repeat it: it may be the secret
		return nil, &AccessError{
			Detail: fmt.Sprintf("the id of a token has %d characters, and is not the token itself", tokenIDLength),
			reason: ErrToken,
		}
	}
	r, err := c.propose(ctx, command{Op: opRevokeToken, Token: &Token{ID: id}}, options...)
	return r.token, err
}
