package main

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/testing/issuertest"
	"github.com/tidewire/tidewire/internal/text/problem"
)

// company is a secure node and its issuer, which has the device flow and refresh tokens that are valid once.
type company struct {
	t      *testing.T
	issuer *issuertest.Issuer
	node   *broker.Node
	ca     string
	admin  *shell

	mu        sync.Mutex
	refresh   string // the valid refresh token
	refreshes int
	failure   string // the OAuth error with which the token endpoint answers
}

func startCompany(t *testing.T) *company {
	c := &company{t: t, issuer: issuertest.New(t)}
	mux := http.NewServeMux()
	mux.Handle("/", c.issuer)
	mux.HandleFunc("POST /device", func(w http.ResponseWriter, _ *http.Request) {
		answerJSON(w, http.StatusOK, map[string]any{"device_code": "secret-device", "user_code": "AB\x1b[2J\nCD", "verification_uri": c.issuer.URL + "/confirm", "interval": 1})
	})
	mux.HandleFunc("POST /token", c.serveToken)
	server := httptest.NewUnstartedServer(mux)
	c.issuer.URL = "http://" + server.Listener.Addr().String()
	server.Start()
	t.Cleanup(server.Close)

	_, certs := clitest.Authority(t)
	var err error
	c.node, err = broker.Start(t.Context(), broker.Config{Address: "127.0.0.1:0", DataDir: t.TempDir(), Dev: true, Certs: certs,
		Issuers: []broker.Issuer{{Prefix: "corp", URL: c.issuer.URL, Audiences: []string{issuertest.Audience}, ClientID: "cli", Resource: "urn:tidewire"}}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { clitest.StopNode(t, c.node) })
	c.ca, c.admin = filepath.Join(certs, "ca.crt"), newCLI(t, c.node)
	c.admin.env["TIDEWIRE_CERTS"] = certs
	c.user("ann").ok("whoami") // waits for the discovery
	return c
}

func answerJSON(w http.ResponseWriter, status int, answer any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(answer)
}

func (c *company) serveToken(w http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	failure := c.failure
	if r.FormValue("client_id") != "cli" || r.FormValue("resource") != "urn:tidewire" {
		failure = "invalid_request"
	}
	if r.FormValue("grant_type") == "refresh_token" {
		if c.refreshes++; r.FormValue("refresh_token") != c.refresh {
			failure = "invalid_grant"
		}
	}
	if failure != "" {
		answerJSON(w, http.StatusBadRequest, map[string]string{"error": failure, "error_description": "no\x1b[2J " + r.FormValue("refresh_token")})
		return
	}
	c.refresh = "secret-" + rand.Text()
	answerJSON(w, http.StatusOK, map[string]string{"access_token": c.issuer.Token("ann", time.Hour, "web"), "token_type": "Bearer", "refresh_token": c.refresh})
}

// fail makes the token endpoint answer with an error, or work again. It returns the refreshes since its last call.
func (c *company) fail(failure string) (refreshes int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.failure, refreshes, c.refreshes = failure, c.refreshes, 0
	return refreshes
}

// user returns the shell of somebody with a JWT in the environment.
func (c *company) user(name string, groups ...string) *shell {
	s := newCLI(c.t, c.node)
	s.env["TIDEWIRE_CA"], s.env["TIDEWIRE_TOKEN"] = c.ca, c.issuer.Token(name, time.Hour, groups...)
	return s
}

func (c *shell) prints(args string, words ...string) {
	c.t.Helper()
	r := c.run(strings.Fields(args)...)
	for _, w := range words {
		if r.code != 0 || !strings.Contains(r.out+r.err, w) {
			c.t.Errorf("tidewire %s lacks %q: %+v", args, w, r)
		}
	}
}

func loginFiles(s *shell) []string {
	return sure(filepath.Glob(filepath.Join(s.env["XDG_CONFIG_HOME"], "tidewire", "logins", "*.json")))
}

// ageLogin moves times of the stored login into the past.
func ageLogin(s *shell, fields string) {
	path := loginFiles(s)[0]
	aged := regexp.MustCompile(`"(`+fields+`)": "[^"]*"`).ReplaceAllString(string(sure(os.ReadFile(path))), `"$1": "2001-01-01T00:00:00Z"`)
	clitest.WriteFile(s.t, path, aged)
}

func TestLogin(t *testing.T) {
	t.Parallel()
	c := startCompany(t)
	address := c.node.Addr().String()
	ann := newCLI(t, nil)
	ann.ok("context", "add", "prod", "--server", address)
	ann.ok("context", "add", "other", "--server", address, "--ca", c.ca)
	ann.fails(problem.ExitError, []string{"login"}, "TW-5014", "--ca")
	ann.fails(problem.ExitUsage, []string{"login", "--ca", c.ca, "--issuer", "acme"}, "--issuer: corp")
	r := ann.run("login", "--ca", c.ca)
	if r.out != "signed in as corp:ann, for context prod\n" || !strings.Contains(r.err, "/confirm") || strings.Contains(r.err, "\x1b") || strings.Count(r.err, "\n") != 2 {
		t.Fatalf("%+v", r)
	}
	if mode := sure(os.Stat(loginFiles(ann)[0])).Mode(); mode != fs.FileMode(0o600) {
		t.Errorf("the tokens have the mode %v", mode)
	}
	ann.prints("whoami", "corp:ann", "corp:group:web")
	ann.prints("whoami --server "+address, "corp:ann")
	ann.prints("whoami --certs "+c.admin.env["TIDEWIRE_CERTS"], "certificate")
	ann.prints("context show", "signed in")

	// The login counts for no other context, and for no other address.
	ann.fails(problem.ExitError, []string{"whoami", "--context", "other"}, "run `tidewire login`")
	ann.fails(problem.ExitError, []string{"whoami", "--context", "prod", "--ca", c.ca, "--server", strings.Replace(address, "127.0.0.1", "localhost", 1)}, "TW-1006")

	// Commands at the same time use the refresh token once.
	for range 2 {
		ageLogin(ann, "refresh|expires")
		var all sync.WaitGroup
		for range 4 {
			all.Go(func() { ann.prints("whoami", "corp:ann") })
		}
		if all.Wait(); c.fail("") != 1 {
			t.Error("not exactly one refresh")
		}
	}

	// While the issuer fails, the token serves until it expires.
	c.fail("temporarily_unavailable")
	ageLogin(ann, "refresh")
	ann.prints("whoami", "corp:ann")
	if n := c.fail("temporarily_unavailable"); n != 1 {
		t.Errorf("%d refreshes", n)
	}
	ageLogin(ann, "refresh|expires")
	ann.fails(problem.ExitError, []string{"whoami"}, "TW-5017", "temporarily_unavailable")
	c.fail("")
	ann.prints("whoami", "corp:ann")

	signedIn := string(sure(os.ReadFile(loginFiles(ann)[0])))
	for _, refusal := range []string{"invalid_grant", "invalid_client", "unauthorized_client", "interaction_required"} {
		clitest.WriteFile(t, loginFiles(ann)[0], signedIn)
		c.fail(refusal)
		ageLogin(ann, "refresh|expires")
		for range 2 {
			if r := ann.run("stream", "ls"); !strings.Contains(r.err, "run `tidewire login` again") || strings.Contains(r.err, "secret-") || strings.Contains(r.err, "\x1b") {
				t.Errorf("%s: %+v", refusal, r)
			}
		}
		if n := c.fail(""); n != 1 {
			t.Errorf("%s: the refused refresh token was sent %d times", refusal, n)
		}
	}

	path := loginFiles(ann)[0]
	ann.prints("logout", "signed out of context prod")
	ann.prints("logout", "not signed in")
	clitest.WriteFile(t, path, `{"token": "secret-`)
	ann.fails(problem.ExitError, []string{"whoami"}, "TW-5017", "is corrupt")
	if ann.ok("context", "edit", "prod", "--server", "elsewhere.invalid"); len(loginFiles(ann)) > 0 {
		t.Error("the tokens outlast the addresses of their context")
	}
}

func TestLoginDenied(t *testing.T) {
	t.Parallel()
	c := startCompany(t)
	c.fail("access_denied")
	ann := newCLI(t, c.node)
	if ann.fails(problem.ExitError, []string{"login", "--ca", c.ca}, "TW-5016", "access_denied"); len(loginFiles(ann)) > 0 {
		t.Error("something is stored")
	}
}

func TestWhoAmI(t *testing.T) {
	c := startCompany(t)
	for _, args := range []string{"acl member corp:group:web readers", "acl allow readers read orders.>", "acl allow shop publish x", "quota set readers --streams 3"} {
		c.admin.ok(strings.Fields(args)...)
	}
	got := c.user("ann", "web", "a b").ok("whoami")
	got = regexp.MustCompile(`ACL \d+`).ReplaceAllString(scrubWords(got), "ACL N")
	if want := `name     corp:ann
method   oidc
groups   corp:group:a%20b, corp:group:web
roles    readers
expires  TIME

ACL N: corp:group:web has the role readers
ACL N: allow readers read orders.>
quota of readers: streams 3
`; got != want {
		t.Errorf("got\n%s", got)
	}
	c.user("bob").prints("whoami -o json", `"name": "corp:bob"`, `"groups": []`, `"rules": []`, `"quotas": []`, `"expires": "20`)
	c.admin.prints("whoami -o json", `"name": "admin"`, `"method": "certificate"`, `"expires": "20`)
	shop := newCLI(t, c.node)
	shop.env["TIDEWIRE_TOKEN"] = c.admin.ok("token", "create", "shop")
	shop.prints("whoami -o json", `"name": "shop"`, `"token_id": "`, `"expires": "20`, `"subject": "x"`)
	newCLI(t, clitest.StartNode(t, t.TempDir(), true)).prints("whoami", "none", "allows everything")

	c.admin.prints("acl explain corp:ann read orders.new", "denied")
	c.admin.prints("acl explain corp:ann read orders.new --group web", "allowed by", "has the role readers")
	c.admin.prints("acl ls corp:ann --group ops --group corp:group:web", "orders.>")
	c.admin.fails(problem.ExitUsage, strings.Fields("acl ls shop --group web"), "needs the user of an issuer")
}

// TestJWTRefusals: each refusal has its own advice, and none repeats the token.
func TestJWTRefusals(t *testing.T) {
	c := startCompany(t)
	c.admin.ok("acl", "deny", "corp:eve", "admin", ">")
	s, hour := c.user("ann"), int64(3600)
	for advice, claims := range map[string]issuertest.Claims{
		"Get a new token":    {"exp": time.Now().Unix() - hour},
		"set `audience`":     {"aud": "other"},
		"add this one":       {"iss": "https://other.invalid"},
		"Correct the clock":  {"nbf": time.Now().Unix() + hour/2},
		"can remove the ACL": {"sub": "eve"},
	} {
		s.env["TIDEWIRE_TOKEN"] = c.issuer.Sign(claims)
		r := s.run("stream", "ls")
		if _, do, _ := strings.Cut(r.err, "do: "); !strings.Contains(do, advice) || strings.Contains(r.err, "eyJ") {
			t.Errorf("want %q: %+v", advice, r)
		}
	}
	token := c.issuer.Token("ann", time.Hour, issuertest.Groups(200)...)
	for _, flag := range []string{"--token-file", "--ca"} {
		if r := s.run("whoami", flag, token); r.code != problem.ExitUsage || strings.Contains(r.err, "eyJ") {
			t.Errorf("a token as %s: %+v", flag, r)
		}
	}
	s.env["TIDEWIRE_TOKEN"] = token
	s.prints("whoami", "corp:ann")
	delete(s.env, "TIDEWIRE_CA")
	s.fails(problem.ExitError, []string{"whoami"}, "TW-5014", "--ca")
}

// TestApplyThroughGroup: the caller is an administrator only through a group.
func TestApplyThroughGroup(t *testing.T) {
	c := startCompany(t)
	for _, args := range []string{"acl allow corp:group:ops admin >", "acl allow old read x", "acl deny old admin >",
		"acl deny corp:eve admin >", "acl deny banned admin >", "acl member corp:group:temps banned"} {
		c.admin.ok(strings.Fields(args)...)
	}
	ann := c.user("ann", "ops")
	file := func(rules ...string) *shell {
		return ann.typing("rules:\n  - " + strings.Join(rules, "\n  - ") + "\n")
	}
	const apply, local, ops = "apply -f - --prune --yes", "allow admin admin >", "allow corp:group:ops admin >"
	file(local).fails(problem.ExitError, strings.Fields(apply), "you, corp:ann, could not")
	file(local, ops, "deny corp:ANN admin x").fails(problem.ExitError, strings.Fields(apply), "you, corp:ann, could not")
	ann.fails(problem.ExitError, strings.Fields("acl deny corp:ANN admin >"), "you, corp:ann, could not")
	c.admin.prints("acl explain corp:Eve read x", "denied by", "ignores the letter case")
	file(ops).fails(problem.ExitError, strings.Fields(apply), "only the users of issuers")
	file(local, ops, "allow shop read x").prints(apply, "stays, because it shuts out")
	if got := c.admin.ok("acl", "ls"); strings.Contains(got, "old") || !strings.Contains(got, "shop") {
		t.Errorf("got\n%s", got)
	}
	for _, s := range []*shell{c.user("eve"), c.user("tom", "temps")} {
		s.fails(problem.ExitError, []string{"whoami"}, "shut out")
	}
}

// TestCommandOutlastsToken: sub reads on after the first token in its file has expired.
func TestCommandOutlastsToken(t *testing.T) {
	t.Parallel()
	c := startCompany(t)
	c.admin.ok("acl", "allow", "corp:ann", "read", "orders.>")
	c.admin.ok("pub", "orders.new", "one")
	first, file := c.user("ann"), filepath.Join(t.TempDir(), "token")
	first.env["TIDEWIRE_TOKEN"] = c.issuer.Token("ann", 3*time.Second)
	clitest.WriteFile(t, file, first.env["TIDEWIRE_TOKEN"])
	done := make(chan result)
	go func() { done <- c.user("bob").run("sub", "orders.>", "--count", "2", "--token-file", file) }()
	waitFor(t, "the subscriber", func() bool { return strings.Contains(c.admin.ok("client", "ls"), "corp:ann") })
	clitest.WriteFile(t, file+".new", fmt.Sprintf("\ufeff%s\r\n", c.issuer.Token("ann", time.Hour)))
	if err := os.Rename(file+".new", file); err != nil {
		t.Fatal(err)
	}
	for pace := time.Tick(200 * time.Millisecond); first.run("whoami").code == 0; {
		<-pace
	}
	c.admin.ok("pub", "orders.new", "two")
	if r := <-done; r.code != 0 || r.out != "one\ntwo\n" || strings.Contains(r.err, "connection lost") {
		t.Errorf("%+v", r)
	}
}
