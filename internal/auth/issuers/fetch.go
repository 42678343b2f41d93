package issuers

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/go-jose/go-jose/v4"

	"github.com/tidewire/tidewire/internal/auth/creds"
)

const (
	// FetchTime bounds a request to an issuer.
	FetchTime   = 10 * time.Second
	maxDocument = 512 << 10 // bytes of a discovery document, a key set or a file
)

// Known is what a node has learned from an issuer. A refresh replaces the value, and never changes it.
type Known struct {
	Source    string            `json:"source"` // the settings url and keys, with a space between them
	Keys      []jose.JSONWebKey `json:"keys"`
	Since     time.Time         `json:"since"` // when a node first read these keys
	Endpoints Endpoints         `json:"endpoints"`
	CA        string            `json:"ca"` // the certificates in Config.CA
	// URLs are the accepted values of the claim iss, the newest first. Only a followed issuer has them; see follow.go.
	URLs []FollowedURL `json:"urls,omitempty"`
}

// Endpoints are the URLs in a discovery document at which people sign in.
type Endpoints struct {
	Authorization string `json:"authorization_endpoint"`
	Token         string `json:"token_endpoint"`
	Device        string `json:"device_authorization_endpoint"`
}

// fetcher makes the requests of one refresh.
type fetcher struct {
	Config
	transport *http.Transport
	ca        string        // the certificates in Config.CA, in PEM format
	skew      time.Duration // how far this node's clock is ahead of the issuer's; 0 if that is not known

	noteSkipped func([]skippedKey) // gets the unusable keys of each key set
}

// newFetcher prepares a refresh: it reads the CA file, and for a followed issuer takes the URL from the token file. So
// the URL of the result is never empty.
func (is *issuer) newFetcher(dial DialFunc) (_ *fetcher, err error) {
	f := &fetcher{
		Config:      is.Config,
		transport:   &http.Transport{Proxy: http.ProxyFromEnvironment, DialContext: dial, DisableKeepAlives: true},
		noteSkipped: is.noteSkipped,
	}
	if is.follows() {
		f.URL, err = issuerIn(f.TokenFile)
		if err != nil {
			return nil, err
		}
	}
	if f.CA == "" {
		return f, nil
	}
	text, err := readText(f.CA)
	if err != nil {
		return nil, err
	}
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == "CERTIFICATE" { // the file may also have a private key, and Set.SignIn publishes f.ca
			f.ca += string(pem.EncodeToMemory(block))
		}
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM([]byte(f.ca)) {
		return nil, fmt.Errorf("%s has no certificate in PEM format", f.CA)
	}
	f.transport.TLSClientConfig = &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}
	return f, nil
}

// RoundTrip implements http.RoundTripper. It refuses an insecure URL, which may also come from a redirect or a discovery
// document. It adds the node's token, except after a redirect. From the response it measures the clock skew, and it
// limits the size of the body.
func (f *fetcher) RoundTrip(r *http.Request) (*http.Response, error) {
	if err := checkURL(r.URL.String()); err != nil {
		return nil, fmt.Errorf("the URL %w", err)
	}
	redirected := r.Response != nil
	if f.TokenFile != "" && !redirected {
		token, err := readText(f.TokenFile)
		if err != nil {
			return nil, err
		}
		r = r.Clone(r.Context())
		r.Header.Set("Authorization", "Bearer "+creds.Trim(string(token)))
	}
	sent := time.Now()
	answer, err := f.transport.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	if code := answer.StatusCode; code != http.StatusOK && code/100 != 3 {
		_ = answer.Body.Close()
		return nil, fmt.Errorf("the answer is %d %s", code, http.StatusText(code))
	}
	cached := answer.Header.Get("Age") != "" // then its Date is old
	if !cached {
		if theirs, err := http.ParseTime(answer.Header.Get("Date")); err == nil {
			ours := sent.Add(time.Since(sent) / 2)
			f.skew = ours.Sub(theirs)
		}
	}
	answer.Body = http.MaxBytesReader(nil, answer.Body, maxDocument)
	return answer, nil
}

// fetch reads the issuer's discovery document, if it is needed, and its keys. If one of them fails, the result keeps
// the values that last has for it, and fetch also returns the error.
func (f *fetcher) fetch(ctx context.Context, last Known) (Known, error) {
	result := last
	result.CA = f.ca
	source := f.Keys
	var discoveryErr error
	if f.discovers() {
		var discovered string
		discovered, discoveryErr = f.discover(ctx, &result.Endpoints)
		if source == "" {
			source = discovered
		}
	}
	if source == "" {
		return result, discoveryErr
	}
	keys, err := f.keys(ctx, source)
	if err != nil {
		return result, err
	}
	result.Keys = keys
	return result, discoveryErr
}

// source returns the value for Known.Source.
func (f *fetcher) source() string { return f.URL + " " + f.Keys }

func (f *fetcher) client() *http.Client { return &http.Client{Transport: f, Timeout: FetchTime} }

// discover reads the discovery document, and returns the URL of the keys.
func (f *fetcher) discover(ctx context.Context, into *Endpoints) (string, error) {
	provider, err := oidc.NewProvider(oidc.ClientContext(ctx, f.client()), f.URL)
	if other, is := errors.AsType[*oidc.IssuerMismatchError](err); is {
		return "", fmt.Errorf("the issuer calls itself %.200q: the setting url must be exactly that", other.Discovered)
	}
	var found struct {
		Keys string `json:"jwks_uri"`
		Endpoints
	}
	if err == nil {
		err = provider.Claims(&found)
	}
	if err != nil {
		return "", err
	}
	for _, endpoint := range []*string{&found.Authorization, &found.Token, &found.Device} {
		if checkURL(*endpoint) != nil { // users sign in there, so it must be secure
			*endpoint = ""
		}
	}
	*into = found.Endpoints
	if found.Keys == "" && f.Keys == "" {
		return "", errors.New("the discovery document has no jwks_uri")
	}
	return found.Keys, nil
}

// keys reads the key set from source, which is a file only if the settings say so.
func (f *fetcher) keys(ctx context.Context, source string) ([]jose.JSONWebKey, error) {
	var text []byte
	var err error
	if f.KeysAreFile() {
		text, err = readText(source)
	} else {
		text, err = f.get(ctx, source)
	}
	if err != nil {
		return nil, err
	}
	keys, skipped, err := parseKeys(text)
	f.noteSkipped(skipped)
	if err != nil {
		return nil, fmt.Errorf("%s %w", source, err)
	}
	return keys, nil
}

func (f *fetcher) get(ctx context.Context, address string) ([]byte, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	answer, err := f.client().Do(r)
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err != nil {
		return nil, &url.Error{Op: "Get", URL: address, Err: err}
	}
	return text, nil
}

// readText reads a file with keys, certificates or a token.
func readText(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	text, err := io.ReadAll(io.LimitReader(file, maxDocument+1))
	if err != nil {
		return nil, err
	}
	if len(text) > maxDocument {
		return nil, fmt.Errorf("%s is larger than %d KiB", path, maxDocument>>10)
	}
	text, err = creds.Text(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return text, nil
}
