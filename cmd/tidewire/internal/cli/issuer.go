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
	"time"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"

	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/text/prose"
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

// Tokens are the tokens that an issuer returns after a sign-in or a refresh.
type Tokens struct {
	JWT     string // for the nodes
	Refresh string // empty if there is none
}

// issuerTimeout limits one request. It is below the default of --timeout, so that a command can tell why it failed.
const issuerTimeout = 8 * time.Second

// SignIn runs the device flow of RFC 8628. It calls show with the page and the code for the user, as printable
// text, and waits until the user has answered there. It calls warn for each failure after which it keeps polling.
func (is *Issuer) SignIn(ctx context.Context, show func(page, code string), warn func(error)) (Tokens, error) {
	ctx, err := is.withHTTPClient(ctx, is.TokenEndpoint, is.DeviceEndpoint)
	if err != nil {
		return Tokens{}, err
	}
	config := oauth2.Config{
		ClientID: is.ClientID,
		Scopes:   is.Scopes,
		Endpoint: oauth2.Endpoint{
			DeviceAuthURL: is.DeviceEndpoint,
			TokenURL:      is.TokenEndpoint,
			AuthStyle:     oauth2.AuthStyleInParams,
		},
	}
	verifier := oauth2.GenerateVerifier() // an issuer may demand PKCE of this client, which the console uses too
	authOptions := []oauth2.AuthCodeOption{oauth2.S256ChallengeOption(verifier)}
	pollOptions := []oauth2.AuthCodeOption{oauth2.VerifierOption(verifier)}
	if is.Resource != "" {
		resource := oauth2.SetAuthURLParam("resource", is.Resource)
		authOptions = append(authOptions, resource)
		pollOptions = append(pollOptions, resource)
	}
	device, err := config.DeviceAuth(ctx, authOptions...)
	if err != nil {
		return Tokens{}, issuerFailure(err, "")
	}
	page := cmp.Or(device.VerificationURIComplete, device.VerificationURI)
	if !isProtected(page) || device.UserCode == "" || device.DeviceCode == "" {
		return Tokens{}, errors.New("the issuer's answer lacks the code, or an https page to enter it")
	}
	const maxPageLength, maxCodeLength = 2000, 100
	show(issuerText(page, maxPageLength), issuerText(device.UserCode, maxCodeLength))
	got, err := poll(ctx, &config, *device, warn, pollOptions...)
	if err != nil {
		return Tokens{}, err
	}
	return is.tokensIn(got)
}

// Seconds between two polls.
const (
	defaultInterval = 5
	longestInterval = 60
)

// poll asks for the tokens until the user has answered or the code has expired. After a poll that the issuer has failed
// to answer, it calls warn and polls half as often (RFC 8628, section 3.5).
func poll(ctx context.Context, config *oauth2.Config, device oauth2.DeviceAuthResponse, warn func(error),
	options ...oauth2.AuthCodeOption) (*oauth2.Token, error) {
	if device.Interval <= 0 {
		device.Interval = defaultInterval
	}
	for ; ; device.Interval *= 2 {
		device.Interval = min(device.Interval, longestInterval)
		got, err := config.DeviceAccessToken(ctx, &device, options...)
		if err == nil {
			return got, nil
		}
		if !device.Expiry.IsZero() && !time.Now().Before(device.Expiry) {
			return nil, errors.New("the code has expired before it was confirmed")
		}
		err = issuerFailure(err, device.DeviceCode)
		if verdictOn(err) != issuerBusy || ctx.Err() != nil {
			return nil, err
		}
		warn(err)
	}
}

// refresh trades a refresh token for new tokens. The next refresh token may come together with an error.
func (is *Issuer) refresh(ctx context.Context, refreshToken string) (Tokens, error) {
	ctx, err := is.withHTTPClient(ctx, is.TokenEndpoint)
	if err != nil {
		return Tokens{}, err
	}
	// The refresh of oauth2.Config cannot send a resource. This type takes any grant.
	config := clientcredentials.Config{
		ClientID:       is.ClientID,
		TokenURL:       is.TokenEndpoint,
		AuthStyle:      oauth2.AuthStyleInParams,
		EndpointParams: url.Values{"grant_type": {"refresh_token"}, "refresh_token": {refreshToken}},
	}
	if is.Resource != "" {
		config.EndpointParams.Set("resource", is.Resource)
	}
	got, err := config.Token(ctx)
	if err != nil {
		return Tokens{}, issuerFailure(err, refreshToken)
	}
	return is.tokensIn(got)
}

// tokensIn picks the token that the nodes accept from the issuer's response, and checks that it is a JWT.
func (is *Issuer) tokensIn(got *oauth2.Token) (Tokens, error) {
	t := Tokens{JWT: got.AccessToken, Refresh: got.RefreshToken}
	kind := "access token"
	if is.Token == "id" {
		t.JWT, _ = got.Extra("id_token").(string)
		kind = "ID token"
	}
	if t.JWT == "" {
		return t, &issuerError{
			verdict: issuerRefuses,
			text:    fmt.Sprintf("the issuer gave no %s: check `scopes` of the issuer in the settings of the nodes", kind),
		}
	}
	if _, err := creds.ParseJWT(t.JWT); err != nil {
		return t, &issuerError{
			verdict: issuerRefuses,
			text:    fmt.Sprintf("the issuer's %s is of no use to the nodes: %v", kind, err),
		}
	}
	return t, nil
}

// withHTTPClient returns a context with the HTTP client for requests to these endpoints. It fails if one is not
// secure.
func (is *Issuer) withHTTPClient(ctx context.Context, endpoints ...string) (context.Context, error) {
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
	httpClient := &http.Client{
		Transport: transport,
		Timeout:   issuerTimeout,
		// Follow no redirect, because it would take the secrets along.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	return context.WithValue(ctx, oauth2.HTTPClient, httpClient), nil
}

// isProtected reports whether a URL has https, or http on loopback.
func isProtected(text string) bool {
	u, err := url.Parse(text)
	if err != nil {
		return false
	}
	loopback := u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback()
	return u.Scheme == "https" || (u.Scheme == "http" && loopback)
}

// issuerText truncates a text from the issuer to most characters, and escapes it to one printable line.
func issuerText(text string, most int) string {
	return prose.Printable(fmt.Sprintf("%.*s", most, text))
}
