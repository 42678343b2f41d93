// Package issuertest is an OIDC issuer for tests. Unlike a real one, it signs any claims.
package issuertest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
)

// Audience is that of a token, unless its claims have another.
const Audience = "tidewire"

// Claims replace those that a token has by default. A nil value removes one.
type Claims map[string]any

// Issuer signs tokens. Its methods are safe for concurrent use.
type Issuer struct {
	URL      string
	KeysFile string // has the public keys, if New has made the issuer

	Down     atomic.Bool  // the server answers 503
	Hangs    atomic.Bool  // the server does not answer
	Requests atomic.Int64 // for the keys

	t    testing.TB
	mu   sync.Mutex // guards keys, and the file
	keys []jose.JSONWebKey
}

// New returns an issuer without a server, which also works in virtual time.
func New(t testing.TB) *Issuer {
	is := &Issuer{t: t, URL: "https://issuer.invalid", KeysFile: filepath.Join(t.TempDir(), "keys.json")}
	is.Rotate()
	return is
}

// Start returns an issuer with a server on loopback, which stops with the test.
func Start(t testing.TB) *Issuer {
	is := &Issuer{t: t}
	is.Rotate()
	server := httptest.NewUnstartedServer(is)
	is.URL = "http://" + server.Listener.Addr().String()
	server.Start()
	t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
	})
	return is
}

// Settings returns what a node needs to trust the issuer.
func (is *Issuer) Settings() (url, keys, audience string) { return is.URL, is.KeysFile, Audience }

// ServeHTTP serves the discovery document and the keys.
func (is *Issuer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	forKeys := r.URL.Path == "/keys" || r.URL.Path == "/openid/v1/jwks" // the second is the path of Kubernetes
	if forKeys {
		is.Requests.Add(1)
	}
	switch {
	case is.Hangs.Load():
		<-r.Context().Done()
	case is.Down.Load():
		http.Error(w, "down", http.StatusServiceUnavailable)
	case forKeys:
		is.mu.Lock()
		defer is.mu.Unlock()
		_, _ = w.Write(is.publicLocked())
	case r.URL.Path == "/.well-known/openid-configuration":
		_ = json.NewEncoder(w).Encode(map[string]string{
			"issuer":                        is.URL,
			"jwks_uri":                      is.URL + "/keys",
			"authorization_endpoint":        is.URL + "/auth",
			"token_endpoint":                is.URL + "/token",
			"device_authorization_endpoint": is.URL + "/device",
		})
	default:
		http.NotFound(w, r)
	}
}

// Rotate adds a key, which signs the next tokens.
func (is *Issuer) Rotate() {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	is.check(err)
	is.mu.Lock()
	defer is.mu.Unlock()
	is.setLocked(append(is.keys, jose.JSONWebKey{Key: key, KeyID: rand.Text(), Algorithm: string(jose.ES256), Use: "sig"}))
}

// Withdraw removes all keys but the newest.
func (is *Issuer) Withdraw() {
	is.mu.Lock()
	defer is.mu.Unlock()
	is.setLocked(is.keys[len(is.keys)-1:])
}

func (is *Issuer) setLocked(keys []jose.JSONWebKey) {
	is.keys = keys
	if is.KeysFile != "" {
		is.check(os.WriteFile(is.KeysFile+".new", is.publicLocked(), 0o600))
		is.check(os.Rename(is.KeysFile+".new", is.KeysFile))
	}
}

func (is *Issuer) publicLocked() []byte {
	var set jose.JSONWebKeySet
	for _, key := range is.keys {
		set.Keys = append(set.Keys, key.Public())
	}
	text, err := json.Marshal(set)
	is.check(err)
	return text
}

// Token returns a token for a user with groups. JWTs count whole seconds, so it may expire up to a second earlier.
func (is *Issuer) Token(name string, lifetime time.Duration, groups ...string) string {
	return is.Sign(Claims{"sub": name, "exp": time.Now().Add(lifetime).Unix(), "groups": groups})
}

// Sign returns a token with these claims. By default it is for ann, and valid for an hour.
func (is *Issuer) Sign(claims Claims) string {
	all := Claims{
		"iss": is.URL,
		"aud": Audience,
		"sub": "ann",
		"iat": time.Now().Unix(),
		"exp": time.Now().Add(time.Hour).Unix(),
	}
	maps.Copy(all, claims)
	maps.DeleteFunc(all, func(_ string, value any) bool { return value == nil })
	payload, err := json.Marshal(all)
	is.check(err)
	is.mu.Lock()
	key := is.keys[len(is.keys)-1]
	is.mu.Unlock()
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: key}, (&jose.SignerOptions{}).WithType("JWT"))
	is.check(err)
	signed, err := signer.Sign(payload)
	is.check(err)
	token, err := signed.CompactSerialize()
	is.check(err)
	return token
}

// Groups returns so many names of groups, each as long as a UUID.
func Groups(count int) (groups []string) {
	for i := range count {
		groups = append(groups, fmt.Sprintf("%08x-0000-4000-8000-000000000000", i))
	}
	return groups
}

// check panics, because a token source may call the issuer on any goroutine.
func (is *Issuer) check(err error) {
	if err != nil {
		panic(fmt.Sprintf("%s: the issuer fails: %v", is.t.Name(), err))
	}
}
