package cli

import (
	"cmp"
	"errors"
	"net/http"
	"strings"

	"golang.org/x/oauth2"

	"github.com/tidewire/tidewire/internal/auth/creds"
)

// issuerVerdict says what a failed request to an issuer means for the next one. The sign-in and the refresh both decide by it.
type issuerVerdict int

const (
	issuerUnclear issuerVerdict = iota // the answer is not one of OAuth, and may come from a proxy
	issuerBusy                         // the issuer is down, slow or overloaded, so the same request may succeed later
	issuerRefuses                      // the same request will never give a token
)

// issuerError is a failed request to an issuer. It hides the cause, which other code would take for one of a node.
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

// issuerFailure converts an error of package oauth2, which may quote a whole answer. secret was in the request.
func issuerFailure(err error, secret string) error {
	e := &issuerError{verdict: issuerBusy, text: "the issuer cannot be asked: " + err.Error()}
	if said, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
		e.verdict = judgeAnswer(said.Response.StatusCode, said.ErrorCode)
		e.text = "the issuer answers " + cmp.Or(said.ErrorCode, said.Response.Status)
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

// judgeAnswer decides by the HTTP status and the error code of an answer (RFC 6749, section 5.2). Issuers add codes of
// their own, such as interaction_required, so any code is a refusal unless it asks for patience.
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
