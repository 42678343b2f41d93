package cli

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/auth/creds"
)

// Login is the file in which `tidewire login` keeps the tokens for one context and its addresses, or for addresses
// without a context. Its name is a hash of these, so no command finds it for other addresses. A refresh token may be
// valid only once, so a command holds the lock of the file from reading it to storing the next one.
type Login struct {
	For string // the context or the addresses, for messages

	app  *App
	path string
}

// session is the content of a Login, as JSON.
type session struct {
	Issuer       Issuer    `json:"issuer"`
	CA           string    `json:"ca,omitempty"` // file with the CA of the nodes
	Token        string    `json:"token"`
	RefreshToken string    `json:"refresh_token,omitempty"`
	Refresh      time.Time `json:"refresh"`         // when to get the next token, by this machine's clock
	Expires      time.Time `json:"expires"`         // by the same clock
	Ended        string    `json:"ended,omitempty"` // why the issuer has refused the refresh token
}

// loginError says why a Login gives no token.
type loginError struct {
	error
	ended bool // only a new sign-in helps
}

func (e loginError) Unwrap() error { return e.error }

// LoginOf returns the Login of a context. It need not exist. Without a directory for it, LoginOf returns nil.
func (a *App) LoginOf(e *ContextEntry) *Login {
	contexts, err := a.contextsPath()
	if err != nil {
		return nil
	}
	addresses := slices.Compact(slices.Sorted(slices.Values(HostPorts(e.Server))))
	sum := sha256.Sum256([]byte(e.Name + " " + strings.Join(addresses, ",")))
	l := &Login{
		For:  e.Server,
		app:  a,
		path: filepath.Join(filepath.Dir(contexts), "logins", fmt.Sprintf("%x.json", sum[:12])),
	}
	if e.Name != "" {
		l.For = "context " + e.Name
	}
	return l
}

// Login returns the Login for the nodes that the command talks to, as LoginOf does.
func (cn *Connection) Login() *Login {
	if e, _ := cn.entry(); e.covers(cn.Address()) {
		return cn.App.LoginOf(e)
	}
	return cn.App.LoginOf(&ContextEntry{Server: cn.Address()})
}

// Exists reports whether the user has signed in. l may be nil.
func (l *Login) Exists() bool {
	if l == nil {
		return false
	}
	_, err := os.Stat(l.path)
	return err == nil
}

// Store keeps the tokens that an issuer has just given. ca is the file with the CA of the nodes, or empty.
func (l *Login) Store(is Issuer, t Tokens, ca string) error {
	unlock, err := lockFile(l.path)
	if err != nil {
		return err
	}
	defer unlock()
	s := &session{Issuer: is, CA: ca}
	s.setTokens(t)
	return replaceJSON(l.path, s)
}

// Remove deletes the tokens, if there are any. l may be nil.
func (l *Login) Remove() error {
	if !l.Exists() {
		return nil
	}
	unlock, err := lockFile(l.path) // otherwise a refresh could bring the file back
	if err != nil {
		return err
	}
	defer unlock()
	if err := os.Remove(l.path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (l *Login) read() (*session, error) {
	b, err := os.ReadFile(l.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, errors.New("you have signed out")
	} else if err != nil {
		return nil, err
	}
	s := new(session)
	if json.Unmarshal(b, s) != nil || s.Token == "" { // the error may quote a token
		return nil, fmt.Errorf("%s is corrupt", l.path)
	}
	return s, nil
}

// token returns a valid token, as a bearer.Source. It refreshes the token after half of its lifetime.
func (l *Login) token(ctx context.Context) (string, error) {
	s, err := l.read()
	if err == nil && s.due() {
		s, err = l.refresh(ctx)
	}
	switch {
	case err != nil && l.Exists() && s != nil: // the refresh has failed, but a later one may succeed
		why := fmt.Errorf("the sign-in for %s cannot be renewed now: %w; try again when the issuer answers", l.For, err)
		return "", loginError{error: why}
	case err != nil: // reported below
	case time.Now().Before(s.Expires):
		return s.Token, nil
	case s.Ended != "":
		err = errors.New(s.Ended)
	default:
		err = errors.New("the token has expired, and the issuer gave no refresh token")
	}
	why := fmt.Errorf("the sign-in for %s cannot be renewed: %w; run `tidewire login` again", l.For, err)
	return "", loginError{error: why, ended: true}
}

// refreshPause is the longest wait after a refresh has failed, while the token is still valid.
const refreshPause = 30 * time.Second

// refresh gets new tokens, unless another command has just done that. A failure is an error only if the old token has
// expired.
func (l *Login) refresh(ctx context.Context) (*session, error) {
	unlock, err := lockFile(l.path)
	if err != nil {
		return nil, err
	}
	defer unlock()
	s, err := l.read()
	if err != nil || !s.due() {
		return s, err
	}
	// Once the request is sent, its answer may have the only valid refresh token. So neither ctx nor the end of the
	// command interrupts it.
	l.app.refreshing.Lock()
	defer l.app.refreshing.Unlock()
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	t, err := s.Issuer.refresh(context.WithoutCancel(ctx), s.RefreshToken)
	if t.Refresh != "" {
		s.RefreshToken = t.Refresh
	}
	switch left := time.Until(s.Expires); {
	case err == nil:
		s.setTokens(t)
	case verdictOn(err) == issuerRefuses:
		s.RefreshToken = ""
		s.Ended = err.Error()
		err = nil
	case left > 0:
		s.Refresh = time.Now().Add(min(left/4, refreshPause))
		err = nil
	}
	return s, errors.Join(err, replaceJSON(l.path, s))
}

// AwaitRefresh waits until new tokens that are on their way from an issuer are stored.
func (a *App) AwaitRefresh() {
	a.refreshing.Lock()
	defer a.refreshing.Unlock()
}

// due reports whether it is time to refresh the token, and whether that is possible.
func (s *session) due() bool { return s.RefreshToken != "" && !time.Now().Before(s.Refresh) }

// setTokens stores new tokens in s. It counts their lifetime from now, so that the clock of this machine may differ
// from the issuer's.
func (s *session) setTokens(t Tokens) {
	jwt, _ := creds.ParseJWT(t.JWT) // the Issuer has checked it
	lifetime := time.Until(jwt.Expires)
	if !jwt.Issued.IsZero() {
		lifetime = jwt.Expires.Sub(jwt.Issued)
	}
	now := time.Now()
	s.Token = t.JWT
	s.Refresh = now.Add(lifetime / 2)
	s.Expires = now.Add(lifetime)
	if t.Refresh != "" {
		s.RefreshToken = t.Refresh
	}
}
