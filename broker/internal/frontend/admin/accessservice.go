package admin

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// How long a token is valid by default. A token for nodes gives its holder the cluster's secret, and is needed only
// once.
const (
	clientTokenLifetime = 30 * 24 * time.Hour
	nodeTokenLifetime   = 24 * time.Hour
)

func ruleToProto(r *auth.Rule) *adminv1.Rule {
	out := &adminv1.Rule{Id: r.ID, Effect: string(r.Effect), Who: r.Who, Subject: r.Subject, Role: r.Role}
	for _, right := range r.Rights {
		out.Rights = append(out.Rights, string(right))
	}
	return out
}

// rejectToken returns an error if the caller gave a token instead of the name of a client or role.
func rejectToken(who string) error {
	if err := creds.NoToken(who); err != nil {
		return &wire.NameError{Kind: "name", Name: creds.HideTokens(who), Reason: err.Error()}
	}
	return nil
}

// principal returns the principal of a client that has these groups.
func principal(who string, groups []string) (string, error) {
	for _, group := range groups {
		if err := (&auth.Rule{Effect: auth.Member, Who: who, Role: group}).Check(); err != nil {
			return "", err
		}
	}
	return strings.Join(append([]string{who}, groups...), ","), nil
}

// ListRules implements adminv1.AccessServiceServer.
func (s *Server) ListRules(_ context.Context, r *adminv1.ListRulesRequest) (*adminv1.ListRulesResponse, error) {
	if err := rejectToken(r.Who); err != nil {
		return nil, err
	}
	rules := s.state().CurrentAccess().Rules
	if r.Who != "" {
		who, err := principal(r.Who, r.Groups)
		if err != nil {
			return nil, err
		}
		rules = auth.Concerning(rules, who)
	}
	out := &adminv1.ListRulesResponse{Enforced: s.guard.ByRules()}
	for i := range rules {
		out.Rules = append(out.Rules, ruleToProto(&rules[i]))
	}
	return out, nil
}

// AddRule implements adminv1.AccessServiceServer.
func (s *Server) AddRule(ctx context.Context, r *adminv1.AddRuleRequest) (*adminv1.AddRuleResponse, error) {
	in := r.GetRule()
	rule := auth.Rule{Effect: auth.Effect(in.GetEffect()), Who: in.GetWho(), Subject: in.GetSubject(), Role: in.GetRole()}
	for _, right := range in.GetRights() {
		rule.Rights = append(rule.Rights, auth.Right(right))
	}
	added, err := s.env.Catalog.AddRules(ctx, []auth.Rule{rule}, s.callerOptions(ctx, rule)...)
	if err != nil {
		return nil, err
	}
	var unconfirmed string
	if rule.Effect != auth.Allow { // a deny can shut somebody out, and so can a role
		unconfirmed = s.awaitPropagation(ctx)
	}
	return &adminv1.AddRuleResponse{
		Rule:     ruleToProto(&added[0]),
		Enforced: s.guard.ByRules(),
		Warning:  strings.Trim(s.guard.Issuers.Doubt(rule.Who)+"; "+unconfirmed, "; "),
	}, nil
}

// awaitPropagation waits briefly until the other nodes have applied a change that takes access away. From then on,
// those nodes announce the change ahead of their records (access.Guard.CatchUp). It returns a warning that names the
// nodes that have not confirmed the change, or "".
func (s *Server) awaitPropagation(ctx context.Context) (warning string) {
	if !s.env.Clustered || s.env.Certs == nil {
		return ""
	}
	confirmed := append(s.engine.Spread(ctx), s.env.Identity.Node)
	var late []string
	for _, id := range slices.Sorted(maps.Keys(s.state().Nodes)) {
		if !slices.Contains(confirmed, id) {
			late = append(late, fmt.Sprint("node ", id))
		}
	}
	if late == nil {
		return ""
	}
	return "no confirmation from " + strings.Join(late, ", ") +
		": a node that is running but cut off keeps its old ACLs and tokens " +
		"until it reaches the others, so stop it if that cannot wait"
}

// RemoveRule implements adminv1.AccessServiceServer.
func (s *Server) RemoveRule(ctx context.Context, r *adminv1.RemoveRuleRequest) (*adminv1.RemoveRuleResponse, error) {
	removed, err := s.env.Catalog.RemoveRules(ctx, []uint64{r.RuleId}, s.callerOptions(ctx)...)
	out := &adminv1.RemoveRuleResponse{}
	if len(removed) > 0 {
		out.Rule = ruleToProto(&removed[0])
		if removed[0].Effect != auth.Deny {
			out.Warning = s.awaitPropagation(ctx)
		}
	}
	return out, err
}

// callerOptions returns the options that tell the catalog who changes the rules, so that it can refuse a change that
// locks the caller out. There are none if the node does not enforce rules. added are the new rules.
func (s *Server) callerOptions(ctx context.Context, added ...auth.Rule) []catalog.Option {
	if !s.guard.ByRules() {
		return nil
	}
	id := calls.Caller(ctx)
	if id.Method != auth.MethodOIDC {
		return []catalog.Option{catalog.By(id.Name)}
	}
	principal := id.Principal()
	if len(added) > 0 { // the catalog compares names exactly, and must see a deny that would lock the caller out
		principal = auth.WithSpellings(slices.Concat(s.state().CurrentAccess().Rules, added), principal)
	}
	return []catalog.Option{catalog.ByIssuer(principal)}
}

// Explain implements adminv1.AccessServiceServer.
func (s *Server) Explain(_ context.Context, r *adminv1.ExplainRequest) (*adminv1.ExplainResponse, error) {
	// the rule that would allow it
	asked := auth.Rule{Effect: auth.Allow, Who: r.Who, Rights: []auth.Right{auth.Right(r.Right)}, Subject: r.Subject}
	if err := asked.Check(); err != nil {
		return nil, err
	}
	who, err := principal(r.Who, r.Groups)
	if err != nil {
		return nil, err
	}
	now := s.state().CurrentAccess()
	policy, err := auth.NewPolicy(now.Version, now.Rules)
	if err != nil {
		return nil, err
	}
	d := policy.Explain(who, asked.Rights[0], r.Subject)
	out := &adminv1.ExplainResponse{Allowed: d.Allowed, Enforced: s.guard.ByRules()}
	if d.Rule != nil {
		out.Rule = ruleToProto(d.Rule)
	}
	return out, nil
}

// WhoAmI implements adminv1.AccessServiceServer.
func (s *Server) WhoAmI(ctx context.Context, _ *adminv1.WhoAmIRequest) (*adminv1.WhoAmIResponse, error) {
	id := calls.Caller(ctx)
	now := s.state().CurrentAccess()
	out := &adminv1.WhoAmIResponse{
		Name:     id.Name,
		Method:   cmp.Or(id.Method, "none"),
		TokenId:  id.Token,
		Groups:   id.Groups(),
		Enforced: s.guard.ByRules(),
	}
	if i := slices.IndexFunc(now.Tokens, func(t catalog.Token) bool { return t.ID == id.Token }); i >= 0 {
		out.ExpireTime = tokenToProto(&now.Tokens[i]).ExpireTime
	} else if !id.Expires.IsZero() {
		out.ExpireTime = timestamppb.New(id.Expires)
	}
	if !out.Enforced {
		return out, nil
	}
	for _, r := range auth.Concerning(now.Rules, id.Principal()) {
		out.Rules = append(out.Rules, ruleToProto(&r))
		if r.Effect == auth.Member {
			out.Roles = append(out.Roles, r.Role)
		}
	}
	slices.Sort(out.Roles)
	out.Roles = slices.Compact(out.Roles)
	return out, nil
}

func tokenToProto(t *catalog.Token) *adminv1.Token {
	return &adminv1.Token{
		Id:         t.ID,
		Who:        t.Name,
		Node:       t.Node,
		CreateTime: timestamppb.New(time.UnixMilli(t.Created)),
		ExpireTime: timestamppb.New(time.UnixMilli(t.Expires)),
	}
}

// CreateToken implements adminv1.AccessServiceServer.
func (s *Server) CreateToken(ctx context.Context, r *adminv1.CreateTokenRequest) (*adminv1.CreateTokenResponse, error) {
	if s.env.Certs == nil {
		return nil, ErrNoTokens
	}
	lifetime := clientTokenLifetime
	if r.Node {
		lifetime = nodeTokenLifetime
		if err := s.peers.MakesCerts(ctx); err != nil {
			return nil, err
		}
	}
	if r.Lifetime != nil {
		lifetime = r.Lifetime.AsDuration() // the catalog refuses what is out of range
	}
	secret := s.env.Certs.NewToken()
	hash := secret.Hash()
	t, err := s.env.Catalog.AddToken(ctx, catalog.Token{ID: secret.ID, Name: r.Who, Node: r.Node, Hash: hash[:]}, lifetime)
	if err != nil {
		return nil, err
	}
	return &adminv1.CreateTokenResponse{Token: tokenToProto(t), Secret: secret.String()}, nil
}

// ListTokens implements adminv1.AccessServiceServer.
func (s *Server) ListTokens(context.Context, *adminv1.ListTokensRequest) (*adminv1.ListTokensResponse, error) {
	out := &adminv1.ListTokensResponse{}
	now := s.env.Config().Clock().UnixMilli()
	tokens := s.state().CurrentAccess().Tokens
	for i := range tokens {
		if now < tokens[i].Expires {
			out.Tokens = append(out.Tokens, tokenToProto(&tokens[i]))
		}
	}
	return out, nil
}

// RevokeToken implements adminv1.AccessServiceServer.
func (s *Server) RevokeToken(ctx context.Context, r *adminv1.RevokeTokenRequest) (*adminv1.RevokeTokenResponse, error) {
	revoked, err := s.env.Catalog.RevokeToken(ctx, r.TokenId)
	if err != nil {
		r.TokenId = "" // it may be the secret by mistake, and the audit log takes the request from here
	}
	out := &adminv1.RevokeTokenResponse{}
	if revoked != nil {
		out.Token = tokenToProto(revoked)
		out.Warning = s.awaitPropagation(ctx)
	}
	return out, err
}

func revocationToProto(r *catalog.Revocation) *adminv1.Revocation {
	return &adminv1.Revocation{
		KeyId:      r.Key,
		Role:       string(r.Role),
		Who:        r.Name,
		Node:       r.Node,
		RevokeTime: timestamppb.New(time.UnixMilli(r.Time)),
	}
}

// RevokeCertificate implements adminv1.AccessServiceServer.
func (s *Server) RevokeCertificate(
	ctx context.Context, r *adminv1.RevokeCertificateRequest,
) (*adminv1.RevokeCertificateResponse, error) {
	asked := catalog.Revocation{Key: r.KeyId, Role: creds.Role(r.Role), Name: r.Who, Node: r.Node}
	if !creds.IsKeyID(r.KeyId) {
		r.KeyId = "" // it may be a secret by mistake, and the audit log takes the request from here
	}
	if s.env.Certs == nil {
		return nil, env.Concerning(ErrNoCertificates, wire.About{Detail: wire.DetailNoCertificates})
	}
	var down []uint64
	up := s.peers.ConnectedServers()
	for id, n := range s.state().Nodes {
		if !slices.Contains(up, n.Server()) {
			down = append(down, id)
		}
	}
	slices.Sort(down)
	revoked, err := s.env.Catalog.Revoke(ctx, asked, calls.Caller(ctx).Key, r.Force, down...)
	if err != nil {
		return nil, err
	}
	return &adminv1.RevokeCertificateResponse{Revocation: revocationToProto(revoked), Warning: s.awaitPropagation(ctx)}, nil
}

// ListRevocations implements adminv1.AccessServiceServer.
func (s *Server) ListRevocations(
	context.Context, *adminv1.ListRevocationsRequest,
) (*adminv1.ListRevocationsResponse, error) {
	all := slices.Clone(s.state().CurrentAccess().Revoked)
	slices.SortStableFunc(all, func(a, b catalog.Revocation) int { return cmp.Compare(a.Time, b.Time) })
	out := &adminv1.ListRevocationsResponse{}
	for i := range all {
		out.Revocations = append(out.Revocations, revocationToProto(&all[i]))
	}
	return out, nil
}
