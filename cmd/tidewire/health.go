package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/internal/problem"
)

const healthLong = `Show whether a node is ready, with the result of each of its checks. If you give several
addresses, the command asks all of them, and all must be ready.

For scripts, --quiet prints nothing, and --wait asks again until the node is ready or the
time is over.

Exit codes: 0 ready, 1 not ready or no answer, 2 wrong usage.`

const healthExample = `  tidewire health
  tidewire health --quiet || echo 'not ready'
  tidewire health --quiet --wait 30s && tidewire pub orders.new 'hello'`

const (
	healthAgain = 200 * time.Millisecond // how soon --wait asks again
	healthBytes = 1 << 20                // largest part of an answer that is read
)

// healthJSON is the health of one node, as --json prints it.
type healthJSON struct {
	Address string      `json:"address" doc:"address of the node"`
	Ready   bool        `json:"ready" doc:"the node can serve clients"`
	Error   string      `json:"error,omitempty" doc:"why the node did not answer"`
	Checks  []checkJSON `json:"checks" doc:"checks of the node; empty if it did not answer"`

	err error // the error that Error describes
}

type checkJSON struct {
	Name   string `json:"name" doc:"name of the check"`
	OK     bool   `json:"ok" doc:"the check passes"`
	Reason string `json:"reason,omitempty" doc:"why the check fails"`
	Note   string `json:"note,omitempty" doc:"a warning although the check passes: partitions without a leader, damaged records on disk, or a catalog older than the data"`
}

func (a *app) healthCommand() *cobra.Command {
	var quiet bool
	var wait time.Duration
	var v *view
	var cn *connection
	c := &cobra.Command{
		Use: "health", Short: "Show whether a node is ready", Long: healthLong, Example: healthExample, Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if wait < 0 || cn.timeout <= 0 {
				return usage(c, errors.New("--wait must not be below 0, and --timeout must be above it"))
			}
			if err := cn.check(); err != nil {
				return err
			}
			ctx, stop := interruptible(c.Context())
			defer stop()
			if !quiet {
				cn.remind()
			}
			nodes, err := cn.proof.waitReady(ctx, hostPorts(cn.address()), cn.timeout, wait)
			if quiet {
				if err != nil {
					return problem.Silent(problem.ExitError)
				}
				return nil
			}
			if shown := v.print(nodes, func() { a.showHealth(nodes) }); shown != nil {
				return shown
			}
			return err
		},
	}
	cn = a.connection(c)
	c.Flags().BoolVarP(&quiet, "quiet", "q", false, "print nothing; the exit code has the result")
	c.Flags().DurationVar(&wait, "wait", 0, "ask again until the node is ready, for at most `DURATION`")
	v = a.view(c, []healthJSON{})
	return c
}

// waitReady asks all nodes, at least once, until all are ready or the time wait is over. The error is that of the first node that is
// not ready.
func (p *proof) waitReady(ctx context.Context, addresses []string, timeout, wait time.Duration) ([]healthJSON, error) {
	deadline := time.Now().Add(wait)
	for {
		var nodes []healthJSON
		var first error
		for _, address := range addresses {
			h := p.health(ctx, address, timeout)
			if first == nil {
				first = h.problem()
			}
			nodes = append(nodes, h)
		}
		left := time.Until(deadline)
		if first == nil || left <= 0 {
			return nodes, first
		}
		select {
		case <-time.After(min(left, healthAgain)):
		case <-ctx.Done():
			return nodes, first
		}
	}
}

// problem is why the node is not ready; nil if it is.
func (h *healthJSON) problem() error {
	switch {
	case h.err != nil:
		p := &problem.Error{ID: explain.NotConnected, What: "no answer from " + h.Address, Err: h.err}
		if errors.Is(h.err, errWantsTLS) {
			p.Todo = adviseProof()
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
	return &problem.Error{ID: explain.NotReady, What: h.Address + " is not ready", Err: errors.New(strings.Join(why, "\n"))}
}

// errNoHealth is the error for an answer that does not come from a node.
var errNoHealth = errors.New("the answer is not the health report of a node")

// health asks one node over HTTP, at the address for clients. If the node refers to a separate admin address, health asks there.
func (p *proof) health(ctx context.Context, address string, timeout time.Duration) healthJSON {
	h := healthJSON{Address: address, Checks: []checkJSON{}}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	text, answer, err := p.get(ctx, address, "/readyz?verbose")
	if err == nil && answer.StatusCode == http.StatusMisdirectedRequest {
		if other := p.adminAddress(ctx, address); other != "" {
			if text, answer, err = p.get(ctx, other, "/readyz?verbose"); err != nil {
				err = &namedError{address, other, reason(err)}
			}
		}
	}
	if err == nil {
		if h.Checks, err = parseHealth(text); err != nil && p == nil && speaksTLS(address, timeout) {
			err = errWantsTLS
		}
	}
	if err != nil {
		h.err, h.Error = err, reason(err)
		return h
	}
	h.Ready = answer.StatusCode == http.StatusOK
	return h
}

// parseHealth reads what /readyz?verbose says: "[+] name", "[+] name: note" or "[-] name: reason" a line, and at last ok or not ok.
func parseHealth(text string) ([]checkJSON, error) {
	checks := []checkJSON{}
	lines := strings.Split(strings.TrimRight(text, "\n"), "\n")
	if last := lines[len(lines)-1]; last != "ok" && last != "not ok" {
		return nil, errNoHealth
	}
	for _, line := range lines[:len(lines)-1] {
		if held, ok := strings.CutPrefix(line, "[+] "); ok {
			name, note, _ := strings.Cut(held, ": ")
			checks = append(checks, checkJSON{Name: name, OK: true, Note: note})
		} else if failed, ok := strings.CutPrefix(line, "[-] "); ok {
			name, why, _ := strings.Cut(failed, ": ")
			checks = append(checks, checkJSON{Name: name, Reason: why})
		} else if n := len(checks); n > 0 { // the reason goes on
			checks[n-1].Reason += "\n" + line
		}
	}
	if len(checks) == 0 {
		return nil, errNoHealth
	}
	return checks, nil
}

func (a *app) showHealth(nodes []healthJSON) {
	for _, h := range nodes {
		switch {
		case h.err != nil:
			fmt.Fprintf(a.out, "%s %s\n", h.Address, a.bad("does not answer"))
			continue
		case h.Ready:
			fmt.Fprintf(a.out, "%s is ready\n", h.Address)
		default:
			fmt.Fprintf(a.out, "%s is %s\n", h.Address, a.bad("not ready"))
		}
		var rows [][]string
		for _, c := range h.Checks {
			state := "ok"
			if !c.OK {
				state = "fails"
			}
			rows = append(rows, []string{"  " + c.Name, state, cmp.Or(c.Reason, a.bad(c.Note))})
		}
		a.table(rows)
	}
}
