package issuers

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-jose/go-jose/v4"
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/internal/testing/issuertest"
	"github.com/tidewire/tidewire/proto/wire"
)

// memory is a Store that encodes what it keeps, as the disk does.
type memory struct{ sync.Map }

func (m *memory) ReadKeys(prefix string) (known *Known, err error) {
	if text, ok := m.Load(prefix); ok {
		err = json.Unmarshal(text.([]byte), &known)
	}
	return known, err
}

func (m *memory) WriteKeys(prefix string, known *Known) error {
	text, err := json.Marshal(known)
	m.Store(prefix, text)
	return err
}

// pipes is a listener whose connections work in virtual time.
type pipes chan net.Conn

func (p pipes) Accept() (net.Conn, error) {
	if c, open := <-p; open {
		return c, nil
	}
	return nil, net.ErrClosed
}
func (p pipes) Close() error   { close(p); return nil }
func (p pipes) Addr() net.Addr { return new(net.TCPAddr) }

func (p pipes) dial(context.Context, string, string) (net.Conn, error) {
	mine, its := net.Pipe()
	p <- its
	return mine, nil
}

// scene is an issuer with a server, and the disk of a node.
type scene struct {
	*issuertest.Issuer
	t      *testing.T
	config Config
	store  memory
	server pipes
}

func play(t *testing.T, test func(*scene)) {
	synctest.Test(t, func(t *testing.T) {
		s := &scene{Issuer: issuertest.New(t), t: t, server: make(pipes)}
		s.URL = "http://127.0.0.1:1"
		s.config = Config{Prefix: "corp", URL: s.URL, Audiences: []string{"console", issuertest.Audience}}
		server := &http.Server{Handler: s.Issuer}
		go func() { _ = server.Serve(s.server) }()
		t.Cleanup(func() { _ = server.Close() })
		test(s)
	})
}

func start(t *testing.T, c Config, store Store, dial DialFunc, others ...*Set) *Set {
	t.Helper()
	return startLogging(t, c, store, dial, zap.NewNop(), others...)
}

func startLogging(t *testing.T, c Config, store Store, dial DialFunc, log *zap.Logger, others ...*Set) *Set {
	t.Helper()
	set := new(Set)
	if errs := Validate([]Config{c}); errs != nil {
		t.Fatal(errs)
	}
	if err := set.Open([]Config{c}, store, log); err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() {
		set.Run(t.Context(), dial, func(_ context.Context, prefix string) (all []*Known) {
			for _, other := range others {
				all = append(all, other.Known(prefix))
			}
			return all
		})
	})
	t.Cleanup(running.Wait)
	return set
}

func (s *scene) node() *Set { return start(s.t, s.config, &s.store, s.server.dial) }

// outcome is the principal, "later" for a retriable error, or the detail and the message of a refusal.
func outcome(t *testing.T, set *Set, token string) string {
	t.Helper()
	id, err := set.Await(t.Context(), token)
	we, _ := errors.AsType[*wire.Error](err)
	switch {
	case err == nil:
		return id.Principal()
	case we == nil || strings.Contains(we.Message, "eyJ"):
		t.Fatalf("the error is no *wire.Error, or has a part of the token: %v", err)
	case we.Retriable():
		return "later"
	}
	return fmt.Sprintf("refused %s: %s", we.Detail, we.Message)
}

func (s *scene) want(set *Set, token, want string) {
	s.t.Helper()
	if got := outcome(s.t, set, token); got != want && !(strings.HasPrefix(got, "refused") && strings.Contains(got, want) && !strings.HasPrefix(want, "corp:")) {
		s.t.Errorf("got %q, want %q", got, want)
	}
}

func TestClaims(t *testing.T) {
	type claims = issuertest.Claims
	for name, c := range map[string]struct {
		nameClaim, groupsClaim string
		audienceClaim          string
		claims                 claims
		want                   string
	}{
		"plain":            {want: "corp:ann"},
		"groups":           {claims: claims{"groups": []string{"web", "db", "web", ""}}, want: "corp:ann,corp:group:db,corp:group:web"},
		"local names":      {claims: claims{"sub": "admin", "groups": "admin"}, want: "corp:admin,corp:group:admin"},
		"comma":            {claims: claims{"sub": "x,admin", "groups": []string{"y,admin", "*"}}, want: "corp:x%2Cadmin,corp:group:%2A,corp:group:y%2Cadmin"},
		"user like group":  {claims: claims{"sub": "group:admins"}, want: "corp:group%3Aadmins"},
		"percent":          {claims: claims{"sub": "group%3Aadmins"}, want: "corp:group%253Aadmins"},
		"terminal":         {claims: claims{"sub": "Zoë \x1b[2J\u202e"}, want: "corp:Zoë%20%1B[2J%E2%80%AE"},
		"long name":        {claims: claims{"sub": strings.Repeat("a", 200)}, want: "the limit is 200"},
		"long group":       {claims: claims{"groups": strings.Repeat("a", 200)}, want: "corp:ann"},
		"no name":          {claims: claims{"sub": nil}, want: "claim sub"},
		"numbers":          {claims: claims{"groups": []int{1}}, want: "neither a string nor a list"},
		"groups elsewhere": {claims: claims{"_claim_names": claims{"groups": "a"}, "_claim_sources": claims{"a": claims{"endpoint": "x"}}}, want: "only refers"},
		"pointer":          {groupsClaim: "/kubernetes.io/namespace", claims: claims{"kubernetes.io": claims{"namespace": "shop"}}, want: "corp:ann,corp:group:shop"},
		"claim with slash": {groupsClaim: "https://example.org/g", claims: claims{"https://example.org/g": "a"}, want: "corp:ann,corp:group:a"},
		"email":            {nameClaim: "email", claims: claims{"email": "a@example.org", "email_verified": true}, want: "corp:a@example.org"},
		"unverified email": {nameClaim: "email", claims: claims{"email": "a@example.org", "email_verified": "false"}, want: "has not verified"},
		"audiences":        {claims: claims{"aud": []string{"billing", "console"}}, want: "corp:ann"},
		"audience":         {claims: claims{"aud": "billing"}, want: "TOKEN_AUDIENCE"},
		"no audience":      {claims: claims{"aud": nil}, want: "TOKEN_AUDIENCE"},
		"issuer":           {claims: claims{"iss": "http://127.0.0.1:1/"}, want: "TOKEN_ISSUER"},
		"negative expiry":  {claims: claims{"exp": -1}, want: "TOKEN_EXPIRED"},
		"early":            {claims: claims{"iat": 1e10, "exp": 2e10}, want: "TOKEN_EARLY"},

		"expiry in capitals":   {claims: claims{"exp": 1, "eXp": 2e10, "EXP": 2e10}, want: "TOKEN_EXPIRED"},
		"audience in capitals": {claims: claims{"aud": nil, "AUD": "tidewire"}, want: "TOKEN_AUDIENCE"},
		"others in capitals":   {claims: claims{"EXP": "senior", "Iss": 1, "SUB": 1, "Groups": "web"}, want: "corp:ann"},

		"hasgroups":           {claims: claims{"hasgroups": true}, want: "only refers"},
		"hasgroups as text":   {groupsClaim: "/groups", claims: claims{"hasgroups": "True", "groups": []string{}}, want: "only refers"},
		"hasgroups and blank": {claims: claims{"hasgroups": true, "groups": ""}, want: "only refers"},
		"hasgroups is false":  {claims: claims{"hasgroups": false}, want: "corp:ann"},
		"hasgroups and roles": {groupsClaim: "roles", claims: claims{"hasgroups": true}, want: "corp:ann"},
		"some elsewhere":      {claims: claims{"groups": "web", "_claim_names": claims{"groups": "a"}}, want: "only refers"},
		"parent elsewhere":    {groupsClaim: "/realm/roles", claims: claims{"_claim_names": claims{"realm": "a"}}, want: "only refers"},
		"other elsewhere":     {claims: claims{"_claim_names": claims{"address": "a"}}, want: "corp:ann"},
		"object":              {claims: claims{"groups": claims{"web": true}}, want: "neither a string nor a list"},

		"joined by commas":  {claims: claims{"groups": "web,leavers"}, want: "several groups in one string"},
		"list in a string":  {claims: claims{"groups": `["leavers"]`}, want: "several groups in one string"},
		"several scopes":    {groupsClaim: "scope", claims: claims{"scope": "web leavers"}, want: "several groups in one string"},
		"one with a space":  {claims: claims{"groups": "web team"}, want: "corp:ann,corp:group:web%20team"},
		"one name of LDAP":  {claims: claims{"groups": "CN=a,DC=b"}, want: "corp:ann,corp:group:CN=a%2CDC=b"},
		"comma in the list": {claims: claims{"groups": []string{"a,b"}}, want: "corp:ann,corp:group:a%2Cb"},

		"dots":            {groupsClaim: "realm.roles", claims: claims{"realm": claims{"roles": "a"}}, want: "has one at /realm/roles"},
		"dots in a step":  {groupsClaim: "$.kubernetes.io.namespace", claims: claims{"kubernetes.io": claims{"namespace": "a"}}, want: "/kubernetes.io/namespace"},
		"no first slash":  {groupsClaim: "realm/roles", claims: claims{"realm": claims{"roles": "a"}}, want: "has one at /realm/roles"},
		"unescaped slash": {groupsClaim: "/a/b", claims: claims{"a/b": "a"}, want: "has one at /a~1b"},
		"name with dots":  {groupsClaim: "realm.roles", claims: claims{"realm.roles": "a"}, want: "corp:ann,corp:group:a"},
		"dots, no groups": {groupsClaim: "https://example.org/g", want: "corp:ann"},
		"pointer to none": {groupsClaim: "/realm/roles", want: "corp:ann"},
		"through a list":  {groupsClaim: "/realm/roles", claims: claims{"realm": []claims{{"roles": "a"}}}, want: "not an object"},

		"client id":          {audienceClaim: "client_id", claims: claims{"aud": nil, "client_id": "console"}, want: "corp:ann"},
		"other client id":    {audienceClaim: "client_id", claims: claims{"aud": nil, "client_id": "billing"}, want: "TOKEN_AUDIENCE"},
		"aud goes first":     {audienceClaim: "client_id", claims: claims{"aud": "billing", "client_id": "console"}, want: "TOKEN_AUDIENCE"},
		"client id is unset": {claims: claims{"aud": nil, "client_id": "console"}, want: "audience-claim"},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(s *scene) {
				s.config.NameClaim, s.config.GroupsClaim = c.nameClaim, c.groupsClaim
				s.config.AudienceClaim = c.audienceClaim
				s.want(s.node(), s.Sign(c.claims), c.want)
			})
		})
	}
}

func TestRememberedTokenExpires(t *testing.T) {
	play(t, func(s *scene) {
		set, token := s.node(), s.Token("ann", 30*time.Second)
		s.want(set, token, "corp:ann")
		<-time.After(30*time.Second - time.Millisecond)
		s.want(set, token, "corp:ann")
		<-time.After(time.Millisecond)
		s.want(set, token, "TOKEN_EXPIRED")
	})
}

func TestRotation(t *testing.T) {
	play(t, func(s *scene) {
		set, old := s.node(), s.Sign(nil)
		s.want(set, old, "corp:ann")
		s.Rotate()
		s.want(set, s.Sign(nil), "corp:ann")
		s.want(set, old, "corp:ann")
		s.Withdraw()
		<-time.After(refreshEvery + time.Second)
		s.want(set, old, "has withdrawn")
	})
}

func TestIssuerIsDown(t *testing.T) {
	for _, fault := range []string{"refuses", "hangs"} {
		t.Run(fault, func(t *testing.T) {
			play(t, func(s *scene) {
				first, old := s.node(), s.Sign(nil)
				s.want(first, old, "corp:ann")
				s.Down.Store(true)
				s.Hangs.Store(fault == "hangs")
				s.Rotate()
				restarted, fresh := s.node(), start(s.t, s.config, new(memory), s.server.dial)
				began := time.Now()
				s.want(restarted, old, "corp:ann")
				if time.Since(began) > 0 {
					s.t.Error("a token with a stored key has waited for the issuer")
				}
				s.want(fresh, old, "later")
				s.want(restarted, s.Sign(nil), "later")
				<-time.After(10 * time.Minute)
				s.want(first, old, "corp:ann")
				if got := first.Status()[0]; got.Problem == "" || got.Failing < 8*time.Minute || got.Keys != 1 {
					s.t.Errorf("the status is %+v", got)
				}
				s.Down.Store(false)
				s.Hangs.Store(false)
				<-time.After(FetchTime + 2*askEvery)
				if got := first.Status()[0]; got.Problem != "" || got.Keys != 2 {
					s.t.Errorf("after the issuer has returned, the status is %+v", got)
				}
			})
		})
	}
}

func TestNewestKeysOfOtherNodes(t *testing.T) {
	play(t, func(s *scene) {
		unreachable := func(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed }
		old, behind := s.Sign(nil), new(memory)
		s.want(start(s.t, s.config, behind, s.server.dial), old, "corp:ann")
		stale := start(s.t, s.config, behind, unreachable)
		<-time.After(time.Second)
		s.Rotate()
		s.Withdraw()
		current := s.node()
		s.want(current, s.Sign(nil), "corp:ann")
		for _, others := range [][]*Set{{stale, current}, {current, stale}} {
			fresh := start(s.t, s.config, new(memory), unreachable, others...)
			s.want(fresh, s.Sign(nil), "corp:ann")
			s.want(fresh, old, "later")
		}
		s.config.Keys = s.URL + "/other"
		s.want(start(s.t, s.config, new(memory), unreachable, current), s.Sign(nil), "later")
	})
}

func TestStoredKeysBelongToTheirSource(t *testing.T) {
	play(t, func(s *scene) {
		s.want(s.node(), s.Sign(nil), "corp:ann")
		s.Down.Store(true)
		s.config.Keys = s.URL + "/other"
		s.want(s.node(), s.Sign(nil), "later")
	})
}

func TestUnknownKeysAskAtABoundedRate(t *testing.T) {
	play(t, func(s *scene) {
		set, impostor := s.node(), issuertest.New(s.t)
		impostor.KeysFile = ""
		var clients sync.WaitGroup
		for range 600 {
			impostor.Withdraw()
			impostor.Rotate()
			forged := impostor.Sign(issuertest.Claims{"iss": s.URL})
			clients.Go(func() {
				if got := outcome(s.t, set, forged); got != "later" && !strings.Contains(got, "does not have") {
					s.t.Errorf("got %q", got)
				}
			})
			<-time.After(100 * time.Millisecond)
		}
		clients.Wait()
		if got := s.Requests.Load(); got < 10 || got > 16 {
			s.t.Errorf("the issuer got %d requests in a minute", got)
		}
	})
}

func TestOldTokenDoesNotDelayARotation(t *testing.T) {
	play(t, func(s *scene) {
		old := s.Sign(nil)
		s.Rotate()
		s.Withdraw()
		set := s.node()
		for i := range 60 {
			s.want(set, old, "has withdrawn")
			if <-time.After(time.Second); i%13 == 12 {
				s.Rotate()
				s.want(set, s.Sign(nil), "corp:ann")
			}
		}
	})
}

// A header of a token can bring a key, name its URL, or ask for a public key to be used as a secret.
func TestTokenCannotChooseItsKey(t *testing.T) {
	play(t, func(s *scene) {
		set := s.node()
		s.want(set, s.Sign(nil), "corp:ann")
		own, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		public, _ := os.ReadFile(s.KeysFile)
		payload := fmt.Appendf(nil, `{"iss":%q,"aud":"tidewire","sub":"ann","exp":%d}`, s.URL, time.Now().Add(time.Hour).Unix())
		for _, key := range []jose.SigningKey{{Algorithm: jose.ES256, Key: own}, {Algorithm: jose.HS256, Key: public}} {
			signer, err := jose.NewSigner(key, (&jose.SignerOptions{EmbedJWK: true}).WithHeader("jku", s.URL+"/other"))
			if err != nil {
				s.t.Fatal(err)
			}
			signed, _ := signer.Sign(payload)
			token, _ := signed.CompactSerialize()
			s.want(set, token, "refused")
		}
	})
}

func TestKeysFile(t *testing.T) {
	play(t, func(s *scene) {
		s.config.Keys = s.KeysFile
		set := s.node()
		s.want(set, s.Sign(nil), "corp:ann")
		s.Rotate()
		text, _ := os.ReadFile(s.KeysFile)
		write(s.t, s.KeysFile, []byte("\ufeff"+string(text)+"\r\n"))
		s.want(set, s.Sign(nil), "corp:ann")

		write(s.t, s.KeysFile, []byte(`{"keys":[{"kty":"oct","k":"c2VjcmV0"}]}`))
		<-time.After(2 * refreshEvery)
		s.want(set, s.Sign(nil), "corp:ann")
		if got := set.Status()[0].Problem; !strings.Contains(got, "has 0 public keys") || s.Requests.Load() > 0 {
			s.t.Errorf("the problem is %q, after %d requests", got, s.Requests.Load())
		}
		if err := new(Set).Open([]Config{s.config}, &s.store, zap.NewNop()); err == nil {
			s.t.Error("a node starts with a file without keys")
		}

		write(s.t, s.KeysFile, []byte("\xff\xfe{\x00}\x00"))
		err := new(Set).Open([]Config{s.config}, &s.store, zap.NewNop())
		if err == nil || !strings.Contains(err.Error(), s.KeysFile+": the file is in UTF-16") {
			s.t.Errorf("a file in UTF-16: %v", err)
		}
	})
}

func write(t *testing.T, path string, text []byte) string {
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// The server is like kube-apiserver: it has its own CA, and wants a token, which also names the issuer.
func TestTLSAndTokenFile(t *testing.T) {
	is, dir := issuertest.New(t), t.TempDir()
	own := is.Sign(nil)
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Date", time.Now().Add(time.Hour).UTC().Format(http.TimeFormat))
		switch {
		case r.URL.Path == "/plain":
			http.Redirect(w, r, "http://issuer.invalid/keys", http.StatusFound)
		case r.Header.Get("Authorization") != "Bearer "+own:
			http.Error(w, "who is "+r.Header.Get("Authorization"), http.StatusUnauthorized)
		default:
			is.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(server.Close)
	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, server.Listener.Addr().String())
	}
	good := Config{Prefix: "k8s", Audiences: []string{issuertest.Audience}, Keys: server.URL + "/keys",
		CA:        write(t, filepath.Join(dir, "ca"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})),
		TokenFile: write(t, filepath.Join(dir, "token"), []byte(own+"\n"))}
	set := start(t, good, new(memory), dial)
	if got := outcome(t, set, is.Sign(nil)); got != "k8s:ann" {
		t.Errorf("got %q", got)
	}
	for problem, change := range map[string]func(*Config){
		"unknown authority": func(c *Config) { c.CA = "" },
		"401 Unauthorized":  func(c *Config) { c.TokenFile = write(t, filepath.Join(dir, "other"), []byte(is.Sign(nil))) },
		"https://":          func(c *Config) { c.Keys = server.URL + "/plain" },
	} {
		c := good
		change(&c)
		set := start(t, c, new(memory), dial)
		<-set.all[0].requestRefresh().done
		if got := set.Status()[0]; !strings.Contains(got.Problem, problem) || strings.Contains(got.Problem, "eyJ") || got.Keys > 0 {
			t.Errorf("the status is %+v, want %q", got, problem)
		}
	}
	<-set.all[0].requestRefresh().done
	if got := set.Status()[0].Skew; got.Round(time.Minute) != -time.Hour {
		t.Errorf("the skew is %v", got)
	}
}

func TestDoubt(t *testing.T) {
	play(t, func(s *scene) {
		set := s.node()
		for name, doubtful := range map[string]bool{"corp:ann": false, "corp:group:Domain%20Admins": false, "corp:group%3Ax": false, "admin": false,
			"spiffe://example.org/a": false, "crop:ann": true, "corp:group:a%2fb": true, "corp:100%": true} {
			if got := set.Doubt(name); (got != "") != doubtful || new(Set).Doubt(name) != "" {
				s.t.Errorf("%s: %q", name, got)
			}
		}
	})
}

func TestValidate(t *testing.T) {
	good := Config{Prefix: "corp", URL: "https://login.example.org", Audiences: []string{"tidewire"}}
	var got []string
	for _, e := range Validate([]Config{good, good, {}, {Prefix: "Corp:", URL: "http://login.example.org", Audiences: []string{""},
		Keys: "https://ann:secret@login.example.org", Resource: "x"}}) {
		if got = append(got, fmt.Sprint(e.Index, e.Key)); strings.Contains(e.Error(), "secret") {
			t.Errorf("the error has a password: %v", e)
		}
	}
	if want := []string{"1prefix", "1url", "2prefix", "2url", "2audience", "3prefix", "3audience", "3keys", "3client-id"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if errs := Validate([]Config{{Prefix: "corp", URL: "http://login.example.org", Audiences: good.Audiences}}); len(errs) != 1 {
		t.Errorf("discovery without TLS: %v", errs)
	}
}

func FuzzVerify(f *testing.F) {
	is, set := issuertest.New(f), new(Set)
	if err := set.Open([]Config{{Prefix: "corp", URL: is.URL, Keys: is.KeysFile, Audiences: []string{issuertest.Audience}}}, new(memory), zap.NewNop()); err != nil {
		f.Fatal(err)
	}
	f.Add(is.Token("ann", time.Hour, "web"))
	f.Add("eyJhbGciOiJub25lIn0.e30.")
	f.Fuzz(func(t *testing.T, token string) {
		id, err := set.Verify(token)
		if _, typed := errors.AsType[*wire.Error](err); err != nil && !typed || err == nil && id.Principal() != "corp:ann,corp:group:web" {
			t.Errorf("got %+v, %v", id, err)
		}
	})
}

func FuzzKeys(f *testing.F) {
	text, _ := os.ReadFile(issuertest.New(f).KeysFile)
	f.Add(text)
	f.Fuzz(func(t *testing.T, text []byte) {
		keys, _, _ := parseKeys(text)
		if _, err := json.Marshal(keys); err != nil || slices.ContainsFunc(keys, func(k jose.JSONWebKey) bool { return !k.IsPublic() }) {
			t.Errorf("the keys cannot be stored, or one is secret: %v", err)
		}
	})
}
