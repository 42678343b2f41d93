package cli

import (
	"cmp"
	"errors"
	"net/http"
	"strings"

	"golang.org/x/oauth2"

	"github.com/tidewire/tidewire/internal/auth/creds"
)

// issuerVerdict classifies a failed request to an OIDC issuer. The sign-in and the token refresh use it to decide
// whether to try again.
type issuerVerdict int

const (
	issuerUnclear issuerVerdict = iota // the answer is not one of OAuth, and may come from a proxy
	issuerBusy                         // the issuer is down, slow or overloaded, so the same request may succeed later
	issuerRefuses                      // the same request will never give a token
)

// issuerError is a failed request to an issuer. It does not wrap its cause, which other code would mistake for the
// error of a node.
type issuerError struct {
	verdict issuerVerdict
	text    string
}

func (e *issuerError) Error() string { return e.text }

// verdictOn returns the verdict of an *issuerError, and issuerUnclear for any other error.
func verdictOn(err error) issuerVerdict {
	if e, ok := errors.AsType[*issuerError](err); ok {
		return e.verdict
	}
	return issuerUnclear
}

// issuerFailure converts an error of package oauth2 to an *issuerError. The original may quote an entire response,
// so issuerFailure shortens it and hides tokens in it, including secret, which was in the request.
func issuerFailure(err error, secret string) error {
	e := &issuerError{verdict: issuerBusy, text: "the issuer cannot be asked: " + err.Error()}
	if response, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
		e.verdict = judgeAnswer(response.Response.StatusCode, response.ErrorCode)
		e.text = "the issuer answers " + cmp.Or(response.ErrorCode, response.Response.Status)
		if response.ErrorDescription != "" {
			e.text += " (" + response.ErrorDescription + ")"
		}
	}
	if secret != "" {
		e.text = strings.ReplaceAll(e.text, secret, "(a token)")
	}
	const maxLength = 400
	e.text = issuerText(creds.HideTokens(e.text), maxLength)
	return e
}

// judgeAnswer classifies a response by its HTTP status and OAuth error code (RFC 6749, section 5.2). Issuers add
// codes of their own, such as interaction_required, so every code is a refusal unless it is known to be temporary.
func judgeAnswer(status int, code string) issuerVerdict {
	switch {
	case status >= http.StatusInternalServerError, status == http.StatusTooManyRequests, status == http.StatusRequestTimeout:
		return issuerBusy
	case code == "temporarily_unavailable", code == "server_error", code == "slow_down":
		return issuerBusy
	case code == "":
		return issuerUnclear
	}
	return issuerRefuses
}
