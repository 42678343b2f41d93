package config

import (
	"encoding/json"
	"errors"
	"os"
	"reflect"
	"strings"
	"testing"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/internal/testing/issuertest"
)

const twoIssuers = `certs: certs
auth:
  issuers:
    - prefix: corp
      url: https://login.example.org:8443/realms/a
      audience: [tidewire, 290837410293847102938]
      client-id: 007
      scopes: openid, email groups
      resource: https://tidewire.example.org/?a&b
      name-claim: email
      audience-claim: client_id
    - prefix: k8s
      url:
      audience: tidewire.shop.svc
      keys: https://api.example.org/openid/v1/jwks
      ca: /etc/ca.crt
      token-file: /etc/token
      groups-claim: /kubernetes.io/namespace
`

var wantIssuers = []broker.Issuer{
	{Prefix: "corp", URL: "https://login.example.org:8443/realms/a", Audiences: []string{"tidewire", "290837410293847102938"},
		ClientID: "007", Scopes: []string{"openid", "email", "groups"}, Resource: "https://tidewire.example.org/?a&b", NameClaim: "email",
		AudienceClaim: "client_id"},
	{Prefix: "k8s", Audiences: []string{"tidewire.shop.svc"}, Keys: "https://api.example.org/openid/v1/jwks", CA: "/etc/ca.crt",
		TokenFile: "/etc/token", GroupsClaim: "/kubernetes.io/namespace"},
}

func TestIssuerKeys(t *testing.T) {
	var issuer broker.Issuer
	fields := map[any]bool{}
	for _, k := range issuerKeys {
		fields[k.field(&issuer)] = true
	}
	if want := reflect.TypeOf(issuer).NumField(); len(fields) != want || len(issuerKeys) != want {
		t.Errorf("%d keys set %d fields, but an issuer has %d", len(issuerKeys), len(fields), want)
	}
}

func TestIssuersFromEachSource(t *testing.T) {
	file, shown := write(t, twoIssuers), issuersText(wantIssuers)
	if !json.Valid([]byte(shown)) || strings.Contains(shown, "\n") {
		t.Errorf("not one line of JSON: %s", shown)
	}
	one := []broker.Issuer{{Prefix: "corp", URL: "https://login.example.org", Audiences: []string{"tidewire"}}}
	for name, x := range map[string]struct {
		Options
		want []broker.Issuer
	}{
		"file":               {Options{File: file}, wantIssuers},
		"text in a file":     {Options{File: write(t, "certs: c\nauth.issuers: '"+shown+"'")}, wantIssuers},
		"JSON in a variable": {Options{Environ: []string{"TIDEWIRE_CERTS=c", "TIDEWIRE_AUTH_ISSUERS=" + shown + "\r"}}, wantIssuers},
		"YAML in a flag":     {Options{File: file, Flags: []Given{{issuersKey, issuersExample, "--auth-issuers"}}}, one},
		"empty variable":     {Options{File: file, Environ: []string{"TIDEWIRE_AUTH_ISSUERS="}}, wantIssuers},
		"empty list":         {Options{File: file, Environ: []string{"TIDEWIRE_AUTH_ISSUERS=[]"}}, nil},
		"none":               {Options{File: file, Environ: []string{"TIDEWIRE_AUTH_ISSUERS=none"}}, nil},
	} {
		x.Partial = true
		if l, err := Load(x.Options); err != nil {
			t.Errorf("%s: %v", name, err)
		} else if !reflect.DeepEqual(l.Issuers, x.want) {
			t.Errorf("%s: %q, want %q", name, l.Issuers, x.want)
		}
	}
}

func TestAllMistakesOfIssuersAtOnce(t *testing.T) {
	token := issuertest.New(t).Sign(nil)
	file := write(t, `certs: certs
auth.issuers:
  - prefix: corp
    url: http://login.example.org
    audiance: tidewire
    clientId: a
    client-secret: hunter2
    ca: ~/ca.crt
  - prefix: corp
    url: [a]
    token-file: `+token+`
    scopes: []
    client-id: a
    client-id: b
  - https://login.example.org
  - {prefix: c, url: "https://c", audience: "a, b"}
  - {prefix: d, url: "https://d", audience: [a, ""]}
dev: perhaps
`)
	_, err := Load(Options{File: file, Partial: true, Environ: []string{"TIDEWIRE_AUTH_ISSUERS=[{prefx: a, url: https://a}]"}})
	problems, _ := errors.AsType[Problems](err)
	text := strings.ReplaceAll(problems.Error(), file, "F")
	want := []string{
		`F:4:5: auth.issuers: issuer 1: url does not begin with https://`,
		`F:5:5: auth.issuers: issuer 1: "audiance" is not a key: did you mean audience? (TW-2102)`,
		`F:6:5: auth.issuers: issuer 1: "clientId" is not a key: did you mean client-id?`,
		`F:7:5: auth.issuers: issuer 1: "client-secret" is not a key: an issuer has prefix, url, audience,`,
		`F:8:9: auth.issuers: issuer 1: ca: "~/ca.crt" begins with ~`,
		`F:9:5: auth.issuers: issuer 2: prefix "corp" belongs to an earlier issuer`,
		`F:9:5: auth.issuers: issuer 2: audience is not set`,
		`F:10:10: auth.issuers: issuer 2: url is a list, but must be a single value`,
		`F:11:17: auth.issuers: issuer 2: token-file is a token: put it into a file`,
		`F:12:13: auth.issuers: issuer 2: scopes is an empty list`,
		`F:14:5: auth.issuers: issuer 2: client-id is already set at F:13:5`,
		`F:15:5: auth.issuers: issuer 3 is a single value, but must have keys`,
		`F:16:45: auth.issuers: issuer 4: audience has a comma`,
		`F:17:49: auth.issuers: issuer 5: audience: an item is empty`,
		`F:18:1: dev: `,
		`TIDEWIRE_AUTH_ISSUERS: auth.issuers: issuer 1: "prefx" is not a key: did you mean prefix?`,
		`TIDEWIRE_AUTH_ISSUERS: auth.issuers: issuer 1: audience is not set`,
	}
	lines := strings.Split(text, "\n")
	for i := range want {
		if len(lines) != len(want) || !strings.HasPrefix(lines[i], want[i]) {
			t.Fatalf("want %d problems, and as number %d %s:\n%s", len(want), i+1, want[i], text)
		}
	}
	if strings.Contains(text, "hunter2") || strings.Contains(text, token[:40]) {
		t.Errorf("a problem shows a secret:\n%s", text)
	}
}

func TestIssuersAreAList(t *testing.T) {
	for text, want := range map[string]string{
		"auth:\n  issuers:\n    prefix: a\n    url: https://a\n": ":3:5: auth.issuers is a mapping, but must be a list of issuers: put a - before",
		"auth.issuers: https://a\n":                              ":1:1: auth.issuers is a single value, but must be a list of issuers: write it like [{",
		"auth.issuers: '[{prefix: a'\n":                          ":1:1: auth.issuers is not YAML or JSON",
		"auth.issuers: '# none'\n":                               ":1:1: auth.issuers must be one list",
		"auth.issuer: []\n":                                      "did you mean auth.issuers?",
		"auth.issuers: " + issuersExample:                        ":1:1: issuers need TLS",
	} {
		if _, err := Load(Options{File: write(t, text), Partial: true}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}
}

func TestIssuersNeedARestart(t *testing.T) {
	options := Options{File: write(t, twoIssuers), Partial: true}
	l, err := Load(options)
	if err != nil {
		t.Fatal(err)
	}
	s := NewSource(options, l, zap.NewAtomicLevel(), zap.NewNop())
	s.Bind(&fakeNode{})
	reload := func(old, replacement string) Reloaded {
		t.Helper()
		err := os.WriteFile(options.File, []byte(strings.Replace(twoIssuers, old, replacement, 1)), 0o600)
		done, failed := s.Reload(t.Context())
		if err := errors.Join(err, failed); err != nil || len(done.Changed) > 0 {
			t.Fatalf("%+v, %v", done, err)
		}
		return done
	}
	if done := reload("tidewire.shop.svc", "other"); len(done.Restart) != 1 || done.Restart[0].From != issuersText(wantIssuers) {
		t.Errorf("another audience: %+v", done)
	}
	if done := reload("tidewire.shop.svc", "[tidewire.shop.svc]"); len(done.Restart) != 0 {
		t.Errorf("the same audience, spelled otherwise: %+v", done)
	}
}
