package cli

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
)

const (
	HealthAgain = 200 * time.Millisecond // how soon --wait asks again
	healthBytes = 1 << 20                // largest part of an answer that is read
)

// HealthJSON is the health of one node, as --json prints it.
type HealthJSON struct {
	Address string      `json:"address" doc:"address of the node"`
	Ready   bool        `json:"ready" doc:"the node can serve clients"`
	Error   string      `json:"error,omitempty" doc:"why the node did not answer"`
	Checks  []CheckJSON `json:"checks" doc:"checks of the node; empty if it did not answer"`

	Err error `json:"-"` // the error that Error describes
}

// CheckJSON is the result of one health check of a node.
type CheckJSON struct {
	Name   string `json:"name" doc:"name of the check"`
	OK     bool   `json:"ok" doc:"the check passes"`
	Reason string `json:"reason,omitempty" doc:"why the check fails"`
	Note   string `json:"note,omitempty" doc:"a warning although the check passes: partitions without a leader, corrupt records on disk, or a catalog older than the data"`
}

// Refuses reports whether the node has answered that it takes no more connections.
func (h *HealthJSON) Refuses() bool { return errors.Is(h.Err, client.ErrOverloaded) }

// Problem returns an error that says why the node is not ready, or nil if it is ready.
func (h *HealthJSON) Problem() error {
	switch {
	case h.Err != nil:
		p := &problem.Error{ID: explain.NotConnected, What: "no answer from " + h.Address, Err: h.Err}
		if errors.Is(h.Err, errWantsTLS) {
			p.Todo = adviseProof("")
		} else if h.Refuses() {
			p.What = h.Address + " refuses the connection"
		}
		return p
	case h.Ready:
		return nil
	}
	var why []string
	for _, c := range h.Checks {
		if !c.OK {
			why = append(why, c.Name+": "+c.Reason)
		}
	}
	return &problem.Error{
		ID:   explain.NotReady,
		What: h.Address + " is not ready",
		Err:  errors.New(strings.Join(why, "\n")),
	}
}

// errNoHealth is the error for an answer that does not come from a node.
var errNoHealth = errors.New("the answer is not the health report of a node")

// overloadError connects to a node, and returns its refusal if it has too many connections, or else nil. An HTTP
// client cannot read that refusal, because the node sends it in the native protocol, before any TLS handshake.
func (p *Proof) overloadError(ctx context.Context, address string) error {
	c, err := client.Connect(ctx, address, append(p.Options(), client.WithFailFast(true))...)
	if err == nil {
		_ = c.Close()
	}
	if !errors.Is(err, client.ErrOverloaded) {
		return nil
	}
	return err
}

// Health asks one node for its health over HTTP, at its client address. If the node refers to a separate admin
// address, Health asks there.
func (p *Proof) Health(ctx context.Context, address string, timeout time.Duration) HealthJSON {
	h := HealthJSON{Address: address, Checks: []CheckJSON{}}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	text, answer, err := p.Get(ctx, address, "/readyz?verbose")
	if err != nil && !errors.Is(err, client.ErrUntrusted) {
		err = cmp.Or(p.overloadError(ctx, address), err)
	}
	if err == nil && answer.StatusCode == http.StatusMisdirectedRequest {
		if other := p.AdminAddress(ctx, address); other != "" {
			text, answer, err = p.Get(ctx, other, "/readyz?verbose")
			if err != nil {
				err = &adminAddressError{address, other, Reason(err)}
			}
		}
	}
	if err == nil {
		h.Checks, err = parseHealth(text)
		if err != nil && p == nil && speaksTLS(address, timeout) {
			err = errWantsTLS
		}
	}
	if err != nil {
		h.Err = err
		h.Error = Reason(err)
		return h
	}
	h.Ready = answer.StatusCode == http.StatusOK
	return h
}

// parseHealth parses the body of /readyz?verbose. Each check is a line "[+] name", "[+] name: note" or "[-] name:
// reason". The last line is "ok" or "not ok".
func parseHealth(text string) ([]CheckJSON, error) {
	checks := []CheckJSON{}
	lines := strings.Split(strings.TrimRight(text, "\n"), "\n")
	if last := lines[len(lines)-1]; last != "ok" && last != "not ok" {
		return nil, errNoHealth
	}
	for _, line := range lines[:len(lines)-1] {
		if passed, ok := strings.CutPrefix(line, "[+] "); ok {
			name, note, _ := strings.Cut(passed, ": ")
			checks = append(checks, CheckJSON{Name: name, OK: true, Note: note})
		} else if failed, ok := strings.CutPrefix(line, "[-] "); ok {
			name, why, _ := strings.Cut(failed, ": ")
			checks = append(checks, CheckJSON{Name: name, Reason: why})
		} else if n := len(checks); n > 0 { // the previous reason continues
			checks[n-1].Reason += "\n" + line
		}
	}
	if len(checks) == 0 {
		return nil, errNoHealth
	}
	return checks, nil
}
