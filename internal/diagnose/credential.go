package diagnose

import (
	"net/netip"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/text/prose"
)

const (
	// expiryWarning is how long before its end a certificate or token is reported at the earliest.
	expiryWarning = 30 * 24 * time.Hour
	// longestUnused is how long after its last use a credential can count as in use. It covers a nightly job.
	longestUnused = 36 * time.Hour
	shortLife     = 24 * time.Hour
	// replacedAfter is how long a credential must be unused before a newer one counts as its replacement.
	replacedAfter = 15 * time.Second
)

// Due reports whether the certificate should have been renewed by now. That is usually done when a third of its life is
// left.
func (c Certificate) Due(now time.Time) bool {
	return c.Ends.Sub(now) < min(expiryWarning, c.Ends.Sub(c.Begins)/4)
}

func (c Certificate) date() string { return c.Ends.UTC().Format("2006-01-02 15:04 UTC") }

// Credential is a token or certificate that a client has used.
type Credential struct {
	Certificate
	User   string        `json:"user"`
	Token  string        `json:"token,omitempty"`  // its id; empty for a certificate
	Host   netip.Addr    `json:"host"`             // of the last use
	Ago    time.Duration `json:"ago"`              // since then
	Pruned bool          `json:"pruned,omitempty"` // the token has expired, and is not in the catalog any more
}

// InUse reports whether a client will probably need the credential again.
func (c *Credential) InUse() bool {
	return c.Ago < min(max(FailureWindow, c.Ends.Sub(c.Begins)/4), longestUnused)
}

// abandoned reports whether a short-lived credential has served a job that has ended.
func (c *Credential) abandoned(now time.Time) bool {
	return c.Ends.Sub(c.Begins) <= shortLife && c.Ago > time.Minute+max(now.Sub(c.Ends), 0)
}

// expiring returns the credentials that are due for renewal and still in use, each once, ordered by expiry.
func (s *Snapshot) expiring() (due []Credential) {
	byUser := make(map[string][]Credential)
	for _, n := range s.Nodes {
		for _, c := range n.Credentials {
			byUser[c.User] = append(byUser[c.User], c)
			if !c.Due(s.Now) || c.abandoned(s.Now) {
				continue
			}
			i := slices.IndexFunc(due, func(d Credential) bool {
				return d.User == c.User && d.Token == c.Token && d.Ends.Equal(c.Ends)
			})
			if i < 0 {
				due = append(due, c)
			} else if c.Ago < due[i].Ago {
				due[i] = c
			}
		}
	}
	slices.SortStableFunc(due, func(a, b Credential) int { return a.Ends.Compare(b.Ends) })
	return slices.DeleteFunc(due, func(c Credential) bool {
		return c.Ago >= replacedAfter && slices.ContainsFunc(byUser[c.User], func(other Credential) bool {
			return other.Begins.After(c.Begins) && other.Ends.After(c.Ends) && other.Ago < c.Ago
		})
	})
}

// examineCredentials finds the tokens and certificates of clients that expire while they are in use.
func (s *Snapshot) examineCredentials(found *Findings, about Target) {
	for _, c := range s.expiring() {
		whose := "The certificate of " + c.User
		left := c.Ends.Sub(s.Now)
		if c.Token != "" {
			whose = "The token " + c.Token + " of " + c.User
		}
		var f *Finding
		switch {
		case left <= 0:
			f = found.add(levelWarning,
				"credential-expires", "cluster", "%s expired on %s, so the nodes refuse its clients.", whose, c.date())
			if about.Kind != "" { // the node does not know which streams the client would use
				f.Level = levelNote
			} else if c.Ago < min(time.Minute-left, FailureWindow) {
				f.Level = LevelProblem
			}
		case about.Kind == "":
			f = found.add(levelWarning, "credential-expires", "cluster", "%s expires in %s, on %s.",
				whose, prose.Roughly(left), c.date())
		default:
			continue
		}
		f.because("A client at %s last used it %s ago.", c.Host, prose.Roughly(c.Ago))
		if c.Token == "" {
			f.do("Renew it with `tidewire cert renew " + prose.QuoteArg(c.User) + "` where ca.key is, or with its issuer. Then give the client the new file, and reconnect it.")
			continue
		}
		f.do("Create a new token, and give it to the client:", "token", "create", operand(c.User))
		if left > 0 {
			f.do("When no client needs the old one:", "token", "revoke", c.Token)
		} else if !c.Pruned {
			f.do("Or, if that client is not needed any more:", "token", "revoke", c.Token)
		}
	}
}
