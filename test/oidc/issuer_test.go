//go:build oidc

package oidc

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/testing/harness"
)

// issuer runs js/issuer.js.
type issuer struct {
	url, ca string
	http    *http.Client
	stop    func()
}

func startIssuer(t *testing.T) *issuer {
	t.Helper()
	dir := t.TempDir()
	cmd := exec.Command("node", "js/issuer.js", dir)
	cmd.Stderr = t.Output()
	out, err := cmd.StdoutPipe()
	must(t, err)
	is := &issuer{ca: filepath.Join(dir, "ca.crt"), stop: harness.Background(t, cmd)}
	line, err := bufio.NewReader(out).ReadString('\n')
	if _, scan := fmt.Sscanf(line, "ready at %s", &is.url); scan != nil {
		t.Fatalf("the issuer has printed %q (%v): run make oidc, which installs it", line, err)
	}
	is.http = &http.Client{Transport: &http.Transport{TLSClientConfig: trust(t, is.ca), DisableKeepAlives: true}, Timeout: harness.Timeout}
	return is
}

func trust(t *testing.T, ca string) *tls.Config {
	t.Helper()
	pem, err := os.ReadFile(ca)
	must(t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(pem)
	return &tls.Config{RootCAs: roots}
}

func (is *issuer) post(path, form string) ([]byte, error) {
	got, err := is.http.Post(is.url+path, "application/x-www-form-urlencoded", strings.NewReader(form))
	if err != nil {
		return nil, err
	}
	defer got.Body.Close()
	body, err := io.ReadAll(got.Body)
	if got.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s: %s", path, got.Status, body)
	}
	return body, err
}

// control uses one of the controls that README.md lists.
func (is *issuer) control(t *testing.T, name, form string) {
	t.Helper()
	_, err := is.post("/test/"+name, form)
	must(t, err)
}

func (is *issuer) setLifetime(t *testing.T, d time.Duration) {
	t.Helper()
	is.control(t, "lifetime", fmt.Sprint("seconds=", d.Seconds()))
}

// tokenSource gets tokens by client credentials, as an application would. It keeps each for half of its lifetime.
type tokenSource struct {
	issuer *issuer
	client string

	mu      sync.Mutex
	all     []string // the newest last
	renewAt time.Time
}

func (s *tokenSource) token(context.Context) (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Now().After(s.renewAt) {
		form := url.Values{"grant_type": {"client_credentials"}, "client_id": {s.client}, "client_secret": {"secret"}}
		body, err := s.issuer.post("/token", form.Encode())
		if err != nil {
			return "", err
		}
		var got struct {
			Token string `json:"access_token"`
		}
		if err := json.Unmarshal(body, &got); err != nil {
			return "", err
		}
		jwt, err := creds.ParseJWT(got.Token)
		if err != nil {
			return "", err
		}
		s.all, s.renewAt = append(s.all, got.Token), time.Now().Add(time.Until(jwt.Expires)/2)
	}
	return s.all[len(s.all)-1], nil
}
