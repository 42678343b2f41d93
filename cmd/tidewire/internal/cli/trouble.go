package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bench"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/proto/wire"
)

// troubleError is a failing health check of a node.
type troubleError struct{ check, reason string }

func (e *troubleError) Error() string { return e.reason }

// Trouble asks the nodes why nothing can be stored. It returns a failing health check, such as a full disk or a
// missing leader, or else an outage that the nodes have found. It returns nil if all is well, or no node answers.
func (cn *Connection) Trouble() error {
	for _, address := range HostPorts(cn.Address()) {
		checks := cn.Proof.Health(context.Background(), address, min(cn.Timeout, silentAfter)).Checks
		for _, name := range []string{"disk", "catalog", "partitions"} {
			if i := slices.IndexFunc(checks, func(c CheckJSON) bool { return c.Name == name && !c.OK }); i >= 0 {
				return &troubleError{check: name, reason: checks[i].Reason}
			}
		}
	}
	return cn.outage()
}

// WithTrouble adds the result of Trouble to the message of err, if err is an unknown outcome without a cause. The
// error number does not change.
func (cn *Connection) WithTrouble(err error) error {
	refusal, ok := errors.AsType[*client.Error](err)
	if !ok || refusal.Code != wire.CodeUnknownOutcome || refusal.Detail != "" {
		return err
	}
	why := cn.Trouble()
	if why == nil {
		return err
	}
	extended := new(*refusal)
	extended.Message = Reason(err) + "\n" + why.Error()
	extended.Err = nil
	return extended
}

// Blamed looks for the cause of err if that says only that no answer came, or that the node is overloaded. The
// cause can be a failing health check, an unreachable leader or a rate limit. Other errors stay as they are.
func (cn *Connection) Blamed(err error) error {
	noAnswer := errors.Is(err, ErrNoAck) || errors.Is(err, bench.ErrNoAnswer)
	if !noAnswer && !errors.Is(err, client.ErrOverloaded) && !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	if refusal := refusalIn(err); refusal != nil && refusal.Detail == wire.DetailDiskFull {
		return &reworded{error: &troubleError{check: "disk", reason: Reason(err)}, original: err}
	}
	why := cn.Trouble()
	if c := cn.latest.Load(); why == nil && c != nil {
		why = c.Unreachable()
	}
	if why == nil {
		why = cn.Slowed()
	}
	switch {
	case why == nil:
		return err
	case noAnswer:
		return fmt.Errorf("%w: %w", err, why)
	default:
		return &reworded{error: why, original: err}
	}
}

// WarnUnreachable says why the figures of some partitions are missing, if the client cannot reach their leader.
func (a *App) WarnUnreachable(cl *client.Client) {
	if err := cl.Unreachable(); err != nil {
		fmt.Fprintln(a.Err, "warning:", err)
	}
}

// WatchLeaders tells the user when a leader stays unreachable or refuses the token, and when that ends. A reader
// continues without those partitions meanwhile. unreachable is the method Unreachable of the reader's client.
func (cn *Connection) WatchLeaders(unreachable func() error) (stop func()) {
	const warnAt = 2 // the first failure may be an election
	stopping, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		failures := 0
		refused := false // the failures are refusals of the credentials
		for {
			select {
			case <-stopping:
				return
			case <-time.After(cn.Timeout / 2):
			}
			err := unreachable()
			nowRefused := errors.Is(err, client.ErrAuth)
			if nowRefused != refused { // another cause gets its own note
				refused = nowRefused
				failures = 0
			}
			if err == nil {
				if failures >= warnAt {
					fmt.Fprintln(cn.App.Err, "the wait for a leader has ended")
				}
				failures = 0
				continue
			}
			failures++
			if failures == warnAt && refused {
				fmt.Fprintf(cn.App.Err, "records are delayed until the nodes accept this client\n  why: "+
					"%s\n  do:  %s\n", Reason(err), Advice(err))
			} else if failures == warnAt {
				fmt.Fprintf(cn.App.Err, "the records of some partitions may be delayed: %v\n", err)
			}
		}
	}()
	return func() {
		close(stopping)
		<-stopped
	}
}
