package diagnose

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/proto/wire"
)

// Issuer is what a node knows of an OIDC issuer in its settings.
type Issuer struct {
	Prefix  string        `json:"prefix"`
	URL     string        `json:"url"`
	Keys    int           `json:"keys"`              // how many the node has
	Problem string        `json:"problem,omitempty"` // why the last refresh failed; empty if it succeeded
	Failing time.Duration `json:"failing,omitempty"` // for how long refreshes have failed
	Skew    time.Duration `json:"skew,omitempty"`    // how far the node's clock was ahead of the issuer's at the last success
}

// issuerGrace is how long refreshes must fail before that is a warning. The nodes still have their keys.
const issuerGrace = 30 * time.Second

// issuerAt is an issuer as one node knows it.
type issuerAt struct {
	Issuer
	node *Node
}

// issuersWith returns one list for each issuer that matches on some node. The list has an element for each such node.
func (s *Snapshot) issuersWith(match func(Issuer) bool) (found [][]issuerAt) {
	for _, n := range s.Nodes {
		for _, is := range n.Issuers {
			if !match(is) {
				continue
			}
			at := slices.IndexFunc(found, func(same []issuerAt) bool { return same[0].Prefix == is.Prefix })
			if at < 0 {
				at = len(found)
				found = append(found, nil)
			}
			found[at] = append(found[at], issuerAt{Issuer: is, node: n})
		}
	}
	return found
}

func nodesOfIssuer(all []issuerAt) string {
	var ids []uint64
	for _, one := range all {
		ids = append(ids, one.node.Id)
	}
	return prose.Nodes(ids)
}

// examineIssuers finds the issuers whose keys the nodes cannot get, those that some nodes lack, and those whose clock
// differs from that of a node.
func (s *Snapshot) examineIssuers(found *Findings, about Target) {
	for _, all := range s.issuersWith(func(is Issuer) bool { return is.Problem != "" }) {
		first := slices.MaxFunc(all, func(a, b issuerAt) int { return cmp.Compare(a.Failing, b.Failing) })
		level := levelNote
		effect := "Tokens with the known keys stay valid. One with a newer key is refused, and a withdrawn key stays in use."
		switch keyless := slices.DeleteFunc(slices.Clone(all), func(one issuerAt) bool { return one.Keys > 0 }); {
		case len(keyless) > 0:
			level = LevelProblem
			effect = "All its tokens are refused by " + nodesOfIssuer(keyless) + ", for lack of any key."
		case slices.ContainsFunc(s.refusals(func(Cause) bool { return true }),
			func(t *failureSum) bool { return t.About.Detail == wire.DetailIssuerDown && t.isOngoing() }):
			level = LevelProblem
			effect = "Clients are refused, because their tokens have a key that the nodes do not know."
		case first.Failing >= issuerGrace && about.Kind == "":
			level = levelWarning
		}
		f := found.add(level,
			"issuer-unreachable", "cluster", "The keys of the issuer %s (%s) cannot be read by %s, for %s.",
			first.Prefix, first.URL, nodesOfIssuer(all), prose.Roughly(first.Failing)).
			because("%s The last error: %s", effect, first.Problem).
			do("Check that the issuer runs and that the nodes reach it. Then check url, keys, ca and token-file in the setting auth.issuers.")
		f.variant = first.Prefix
	}
	for _, all := range s.issuersWith(func(Issuer) bool { return true }) {
		var without []uint64
		for _, n := range s.Nodes {
			same := func(is Issuer) bool { return is.Prefix == all[0].Prefix && is.URL == all[0].URL }
			if n.Reachable && !n.Starting && !slices.ContainsFunc(n.Issuers, same) {
				without = append(without, n.Id)
			}
		}
		if len(without) > 0 {
			f := found.add(levelWarning, "issuers-differ", "cluster",
				"The issuer %s (%s) is not in the settings of %s.", all[0].Prefix, all[0].URL, prose.Nodes(without)).
				because("Clients with its tokens cannot connect there, so they cannot publish to the partitions that are led there.").
				do("Give all nodes the same setting auth.issuers, and restart those that you change.")
			f.variant = all[0].Prefix
		}
	}
	for _, all := range s.issuersWith(func(is Issuer) bool { return is.Skew.Abs() > MostClockSpread }) {
		first := all[0]
		side := "ahead of"
		effect := "Its tokens seem to expire early."
		if first.Skew < 0 {
			side = "behind"
			effect = "Its tokens seem to come from the future, and stay valid for too long."
		}
		f := found.add(levelWarning, "issuer-clock-differs", "cluster", "The clock of %s is %s %s that of the issuer %s.",
			nodesOfIssuer(all), prose.Roughly(first.Skew.Abs()), side, first.Prefix).
			because("%s", effect).
			do("Synchronise the clocks of the nodes and of the issuer, for example with NTP.")
		f.variant = first.Prefix
	}
}

// tokenAdvice is what to do about a JWT that the nodes refuse for a reason.
var tokenAdvice = map[wire.Detail]string{
	wire.DetailTokenAudience: "Let the client ask its issuer for a token with this cluster's audience. Or add the token's audience to the setting auth.issuers, " +
		"if no other service has it.",
	wire.DetailTokenIssuer: "Give the client a token of a configured issuer. Or add this one to the setting auth.issuers of all nodes, with exactly this url.",
	wire.DetailTokenEarly:  "Synchronise the clocks of the nodes and of the issuer, for example with NTP.",
	wire.DetailShutOut:     "Stop the client, or remove the ACL if it should have access again.",
	wire.DetailIssuerDown:  "The client retries until the node has the key. If that continues, its token is signed with a key that the issuer does not publish.",
	wire.DetailTokenExpired: "Let the client renew its token before it expires. If the token is new, compare the clocks of the nodes and of the issuer. " +
		"`tidewire token create` replaces a token of the cluster itself.",
}

// adviceOnJWT returns what to do about a refusal, if the cluster has issuers or the client has sent a JWT. Otherwise it
// returns "".
func (s *Snapshot) adviceOnJWT(t *failureSum) string {
	if t.About.Detail == wire.DetailTokenExpired && len(s.issuersWith(func(Issuer) bool { return true })) == 0 {
		return ""
	}
	return tokenAdvice[t.About.Detail]
}
