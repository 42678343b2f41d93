//go:build sim || faults

package conformance_test

import (
	"bytes"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/testing/issuertest"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// toGroup gives the rules of the user to a group instead.
func (c *cell) toGroup() {
	for i := range c.rules {
		c.rules[i].Who = "corp:group:" + c.name
	}
}

// signIn gives a user a JWT with the cell's group.
func (c *cell) signIn(u *user, name string, lifetime time.Duration, groups ...string) {
	u.name, u.token = "corp:"+name, c.site.issuer.Token(name, lifetime, append(groups, c.name)...)
}

func succeedsByGroup(c *cell) {
	c.toGroup()
	c.build()
	c.signIn(c.user, c.name, time.Hour, issuertest.Groups(199)...)
	c.use = c.door.connect(c.user, c.way)
	c.succeeds()
}

// The user's name has all rights. The node that leads must still learn of the group, also through a gateway.
func isDeniedByGroup(c *cell) {
	for i := range c.rules {
		c.rules[i].Who = "corp:" + c.name
	}
	c.rules = append(c.rules, auth.Rule{Effect: auth.Deny, Who: "corp:group:" + c.name, Rights: auth.Rights, Subject: c.subject})
	c.build()
	c.signIn(c.user, c.name, time.Hour)
	c.use = c.door.connect(c.user, c.way)
	c.refusedWith(wire.CodeDenied)
	c.audits("refused")
}

// The old and the new token have the same name and groups, so they share the client inside the node.
func replacesJWT(c *cell) {
	c.toGroup()
	lifetime := 15 * time.Second
	c.replaces(func(u *user) {
		c.signIn(u, c.name, lifetime)
		lifetime = time.Hour
	}, func(c *cell) ([]string, error) {
		old, err := creds.ParseJWT(c.user.token)
		c.together(func() {}) // the cells share their wait
		<-time.After(time.Until(old.Expires))
		return nil, err
	})
}

// Another member of the group is not concerned.
func shutsOut(c *cell) {
	c.toGroup()
	c.replaces(func(u *user) { c.signIn(u, c.site.newName("u"), time.Hour) }, func(c *cell) ([]string, error) {
		_, err := c.admin.AddRule(c.ctx, &adminv1.AddRuleRequest{Rule: &adminv1.Rule{Effect: "deny", Who: c.user.name, Rights: []string{"admin"}, Subject: ">"}})
		return nil, err
	})
}

var errRefused = errors.New("the node refuses the token")

// signIns has a request for each protocol that needs no permission. An error is errRefused only if the client learns that
// its token is wrong, or too large.
var signIns = map[string]func(*user) error{
	"native": func(u *user) error {
		f, err := greet(u).Read()
		if e := new(wire.Error); err == nil && f.Op == wire.OpError && e.Decode(f.Body) == nil {
			return refusedIf(!e.Retriable() && (e.Code == wire.CodeAuth || e.Code == wire.CodeTooLarge), e)
		}
		return err
	},
	"gRPC": func(u *user) error {
		_, err := dialGRPC(u).ListStreams(Short(u.t), &adminv1.ListStreamsRequest{})
		return refusedIf(status.Code(err) == codes.Unauthenticated, err)
	},
	"HTTP":    func(u *user) error { return u.asks(http.MethodGet, "/metrics") },
	"console": func(u *user) error { return u.asks(http.MethodPost, "/console/api/Session") },
	"NATS": func(u *user) error {
		line := ConnectNATS(u.t, u.node, fmt.Sprintf(`,"auth_token":%q`, u.token), func(c net.Conn) net.Conn { return tls.Client(c, u.tls("")) }).Line()
		if line == "PONG" {
			return nil
		}
		return refusedIf(line == "-ERR 'Authorization Violation'" || strings.EqualFold(line, "-ERR 'Maximum Control Line Exceeded'"), errors.New(line))
	},
	"Kafka": func(u *user) error {
		_, err := dialKafka(u).SeedBrokers()[0].Request(Short(u.t), kmsg.NewPtrMetadataRequest())
		return refusedIf(errors.Is(err, kerr.SaslAuthenticationFailed), err)
	},
}

func refusedIf(is bool, err error) error {
	if is {
		return fmt.Errorf("%w: %w", errRefused, err)
	}
	return err
}

func (u *user) asks(method, path string) error {
	r, _ := http.NewRequestWithContext(Short(u.t), method, "https://"+u.node.Addr().String()+path, strings.NewReader("{}"))
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("X-Tidewire-Console", "1")
	answer, err := (&http.Transport{TLSClientConfig: u.tls("http/1.1"), DisableKeepAlives: true}).RoundTrip(u.authorize(r))
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	if answer.StatusCode == http.StatusOK {
		return nil
	}
	body, _ := io.ReadAll(answer.Body)
	return refusedIf(answer.StatusCode == http.StatusUnauthorized, fmt.Errorf("%s %s", answer.Status, body))
}

// refusesBadJWTs shows each protocol tokens that are wrong in one way each. No answer and no audit line repeats one.
func (s *site) refusesBadJWTs(t *testing.T) {
	encode := func(text string) string { return base64.RawURLEncoding.EncodeToString([]byte(text)) }
	good := s.issuer.Sign(nil)
	parts := strings.Split(good, ".")
	claims, _ := base64.RawURLEncoding.DecodeString(parts[1])
	other, impostor := issuertest.New(t), issuertest.New(t)
	other.URL = "https://other.invalid"
	bad := map[string]string{
		"expired":           s.issuer.Token("ann", -time.Second),
		"no expiry":         s.issuer.Sign(issuertest.Claims{"exp": nil}),
		"from the future":   s.issuer.Sign(issuertest.Claims{"nbf": time.Now().Add(30 * time.Minute).Unix()}),
		"another audience":  s.issuer.Sign(issuertest.Claims{"aud": "billing"}),
		"another issuer":    other.Sign(nil),
		"another key":       impostor.Sign(nil),
		"no signature":      encode(`{"alg":"none","typ":"JWT"}`) + "." + parts[1] + ".",
		"empty signature":   parts[0] + "." + parts[1] + ".",
		"changed claim":     parts[0] + "." + encode(strings.Replace(string(claims), `"ann"`, `"bob"`, 1)) + "." + parts[2],
		"oversized":         s.issuer.Sign(issuertest.Claims{"padding": strings.Repeat("x", creds.MaxJWT*3/4)}),
		"oversized, by far": s.issuer.Sign(issuertest.Claims{"padding": strings.Repeat("x", creds.MaxJWT*5/4)}),
	}
	largest := s.issuer.Sign(issuertest.Claims{"padding": strings.Repeat("x", creds.MaxJWT*3/4-300)})
	for protocol, signIn := range signIns {
		as := func(token string) error { return signIn(&user{t: t, node: s.nodes[0], certs: s.admin, token: token}) }
		if err := errors.Join(as(good), as(largest)); err != nil {
			t.Errorf("%s refuses a good token: %v", protocol, err)
		}
		for name, token := range bad {
			err := as(token)
			for tries := 0; name == "another key" && err != nil && !errors.Is(err, errRefused) && tries < 5; tries++ {
				err = as(token) // the node limits how often it asks the issuer for a key
			}
			if !errors.Is(err, errRefused) || strings.Contains(err.Error(), strings.Split(token, ".")[1]) {
				t.Errorf("%s, %s: %.300v", protocol, name, err)
			}
		}
	}
	s.audited(t, "")
	if log, err := os.ReadFile(s.nodes[0].Config().AuditLog); err != nil || !bytes.Contains(log, []byte(`audience [\"billing\"]`)) || bytes.Contains(log, []byte("eyJ")) {
		t.Errorf("the audit log lacks a refusal, or has a token: %v", err)
	}
}
