package cli

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"

	"github.com/tidewire/tidewire/internal/prose"
	"github.com/tidewire/tidewire/proto/creds"
)

// Issuer is an OIDC issuer at which people sign in, as GET /sign-in of a node describes it.
type Issuer struct {
	Prefix         string   `json:"prefix"`
	URL            string   `json:"url"`
	ClientID       string   `json:"client_id"`
	Scopes         []string `json:"scopes"`
	Resource       string   `json:"resource"`
	Token          string   `json:"token"` // the one that the nodes accept: "id" or "access"
	CA             string   `json:"ca"`    // PEM; empty for the system's roots
	TokenEndpoint  string   `json:"token_endpoint"`
	DeviceEndpoint string   `json:"device_authorization_endpoint"`
}

// Tokens are what an issuer gives.
type Tokens struct {
	JWT     string // for the nodes
	Refresh string // empty if there is none
}

// issuerTimeout limits one request. It is below the default of --timeout, so that a command can tell why it failed.
const issuerTimeout = 8 * time.Second

// SignIn runs the device flow of RFC 8628. It calls show with the page and the code for the user, as printable text,
// and waits until the user has answered there.
func (is *Issuer) SignIn(ctx context.Context, show func(page, code string)) (Tokens, error) {
	ctx, err := is.with(ctx, is.TokenEndpoint, is.DeviceEndpoint)
	if err != nil {
		return Tokens{}, err
	}
	config := oauth2.Config{ClientID: is.ClientID, Scopes: is.Scopes,
		Endpoint: oauth2.Endpoint{DeviceAuthURL: is.DeviceEndpoint, TokenURL: is.TokenEndpoint, AuthStyle: oauth2.AuthStyleInParams}}
	verifier := oauth2.GenerateVerifier() // an issuer may demand PKCE of this client, which the console uses too
	begin, end := []oauth2.AuthCodeOption{oauth2.S256ChallengeOption(verifier)}, []oauth2.AuthCodeOption{oauth2.VerifierOption(verifier)}
	if is.Resource != "" {
		resource := oauth2.SetAuthURLParam("resource", is.Resource)
		begin, end = append(begin, resource), append(end, resource)
	}
	device, err := config.DeviceAuth(ctx, begin...)
	if err != nil {
		return Tokens{}, issuerFailure(err, "")
	}
	page := cmp.Or(device.VerificationURIComplete, device.VerificationURI)
	if !isProtected(page) || device.UserCode == "" || device.DeviceCode == "" {
		return Tokens{}, errors.New("the issuer's answer lacks the code, or an https page to enter it")
	}
	show(issuerText(page, 2000), issuerText(device.UserCode, 100))
	device.Interval = min(max(device.Interval, 0), 60) // 0 stands for 5 s
	got, err := config.DeviceAccessToken(ctx, device, end...)
	if err != nil && !device.Expiry.IsZero() && time.Now().After(device.Expiry) {
		return Tokens{}, errors.New("the code has expired before it was confirmed")
	} else if err != nil {
		return Tokens{}, issuerFailure(err, device.DeviceCode)
	}
	return is.tokensIn(got)
}

// refresh trades a refresh token for new tokens. The next refresh token may come together with an error.
func (is *Issuer) refresh(ctx context.Context, refreshToken string) (Tokens, error) {
	ctx, err := is.with(ctx, is.TokenEndpoint)
	if err != nil {
		return Tokens{}, err
	}
	// The refresh of oauth2.Config cannot send a resource. This type takes any grant.
	config := clientcredentials.Config{ClientID: is.ClientID, TokenURL: is.TokenEndpoint, AuthStyle: oauth2.AuthStyleInParams,
		EndpointParams: url.Values{"grant_type": {"refresh_token"}, "refresh_token": {refreshToken}}}
	if is.Resource != "" {
		config.EndpointParams.Set("resource", is.Resource)
	}
	got, err := config.Token(ctx)
	if err != nil {
		return Tokens{}, issuerFailure(err, refreshToken)
	}
	return is.tokensIn(got)
}

func (is *Issuer) tokensIn(got *oauth2.Token) (Tokens, error) {
	t, kind := Tokens{got.AccessToken, got.RefreshToken}, "access token"
	if is.Token == "id" {
		t.JWT, _ = got.Extra("id_token").(string)
		kind = "ID token"
	}
	if t.JWT == "" {
		return t, fmt.Errorf("the issuer gave no %s: check `scopes` of the issuer in the settings of the nodes", kind)
	}
	if _, err := creds.ParseJWT(t.JWT); err != nil {
		return t, fmt.Errorf("the issuer's %s is of no use to the nodes: %w", kind, err)
	}
	return t, nil
}

// with returns a context with the HTTP client for requests to these endpoints.
func (is *Issuer) with(ctx context.Context, endpoints ...string) (context.Context, error) {
	for _, endpoint := range endpoints {
		if !isProtected(endpoint) {
			return nil, fmt.Errorf("the issuer's endpoint %q is not an https URL", issuerText(endpoint, 200))
		}
	}
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true}
	if is.CA != "" {
		transport.TLSClientConfig = &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS12}
		if !transport.TLSClientConfig.RootCAs.AppendCertsFromPEM([]byte(is.CA)) {
			return nil, errors.New("the CA that the node names for the issuer holds no certificate")
		}
	}
	stay := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse } // a redirect would take the secrets along
	return context.WithValue(ctx, oauth2.HTTPClient, &http.Client{Transport: transport, Timeout: issuerTimeout, CheckRedirect: stay}), nil
}

// isProtected reports whether a URL has https, or http on loopback.
func isProtected(text string) bool {
	u, err := url.Parse(text)
	if err != nil {
		return false
	}
	loopback := u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback()
	return u.Scheme == "https" || u.Scheme == "http" && loopback
}

// issuerError is a failed request to an issuer. It hides the cause, which other code would take for one of a node.
type issuerError struct {
	code string // of OAuth; empty if the issuer gave none
	text string
}

func (e *issuerError) Error() string { return e.text }

// issuerFailure converts an error of package oauth2, which may quote a whole answer. secret was in the request.
func issuerFailure(err error, secret string) error {
	e := &issuerError{text: "the issuer cannot be asked: " + err.Error()}
	if said, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
		e.code, e.text = said.ErrorCode, "the issuer answers "+cmp.Or(said.ErrorCode, said.Response.Status)
		if said.ErrorDescription != "" {
			e.text += " (" + said.ErrorDescription + ")"
		}
	}
	if secret != "" {
		e.text = strings.ReplaceAll(e.text, secret, "(a token)")
	}
	e.text = issuerText(creds.HideTokens(e.text), 400)
	return e
}

// issuerText makes a text of the issuer one line for the terminal, of at most so many characters.
func issuerText(text string, most int) string {
	return prose.Printable(fmt.Sprintf("%.*s", most, text))
}
