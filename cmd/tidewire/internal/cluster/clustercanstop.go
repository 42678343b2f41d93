package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const canStopLong = `Say whether every partition, and the catalog of streams, would still take changes if a node
stopped now. A replica does not count if its node is down, partitioned, stopping or catching up,
or if its disk is full or hangs. A node that is broken itself may stop, so that you can fix it.

With --wait, the command asks again until the answer is yes, for at most DURATION or
indefinitely. It also waits while no node answers, but not if the only name in --server does not
resolve. It changes and reserves nothing, so stop one node at a time.

A stream with one or two replicas stops with one of its nodes, and so does a cluster with one
or two nodes. The answer is then no at once, unless you give --allow-few-replicas.

NODE is the number or the address of a node. The host name of an address is enough.
The word self stands for the name of the host on which the command runs.

Exit codes: 0 the node can stop, 1 it cannot or no node answers, 2 wrong usage.`

const canStopExample = `  tidewire cluster can-stop 2
  tidewire cluster can-stop b --wait 10m && ssh b systemctl restart tidewire`

const (
	// waitForEver is the value of --wait without a duration.
	waitForEver = "forever"
	// thisHost is the NODE for callers that have no shell to find the name of their host, such as a hook of Kubernetes.
	thisHost = "self"
	// canStopAgain is the pause between two requests of --wait. Each request makes all nodes list their replicas.
	canStopAgain = 500 * time.Millisecond
)

func clusterCanStopCommand(a *cli.App) *cobra.Command {
	var waitText string
	var allowFew bool
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:     "can-stop NODE",
		Short:   "Say whether a node can stop without an outage",
		Long:    canStopLong,
		Example: canStopExample,
		Args:    cobra.RangeArgs(1, 2),
		RunE: func(c *cobra.Command, args []string) error {
			name, wait, err := canStopArguments(args, waitText)
			if err != nil {
				return cli.Usage(c, err)
			}
			if name == thisHost {
				name, err = os.Hostname()
				if err != nil {
					return err
				}
			}
			ctx, stop := cli.Interruptible(c.Context())
			defer stop()
			var id uint64
			verdict, err := awaitYes(ctx, cn, wait, func() (_ *diagnose.Verdict, err error) {
				if id == 0 {
					id, err = resolveNode(cn, c, name)
					if err != nil {
						return nil, err
					}
				}
				return canStop(ctx, cn, id, allowFew)
			})
			if err != nil {
				return err
			}
			verdict.Findings.AddFlags(cli.ConnectionFlags(c))
			if err := v.Print(verdict, func() { a.ShowVerdict(verdict, v.Wide()) }); err != nil || verdict.OK {
				return err
			}
			return &problem.Error{
				ID:   explain.CannotStop,
				What: fmt.Sprintf("node %d cannot stop now", id),
				Todo: "leave it running, and do as the findings say",
			}
		},
	}
	cn = a.Connection(c)
	cn.CompleteNodes(c)
	c.Flags().StringVar(&waitText, "wait", "", "ask again until the node can stop, for at most `DURATION` if you give one")
	c.Flags().Lookup("wait").NoOptDefVal = waitForEver
	c.Flags().BoolVar(&allowFew, "allow-few-replicas", false,
		"accept that streams with one or two replicas stop with the node")
	v = a.View(c, diagnose.Verdict{})
	return c
}

// canStopArguments returns the node, and how long to wait. The value of --wait is optional, so in "--wait 10m" the
// duration arrives as a second argument, before or after the node.
func canStopArguments(args []string, waitText string) (node string, wait time.Duration, err error) {
	if len(args) == 2 {
		if waitText != waitForEver {
			return "", 0, errors.New("give one node")
		}
		if _, err := time.ParseDuration(args[0]); err == nil {
			args = []string{args[1], args[0]}
		}
		waitText = args[1]
	}
	switch waitText {
	case "":
	case waitForEver:
		wait = 100 * 365 * 24 * time.Hour
	default:
		wait, err = time.ParseDuration(waitText)
		if err != nil || wait < 0 {
			return "", 0, fmt.Errorf("--wait: %q is not a duration such as 90s or 10m", waitText)
		}
	}
	return args[0], wait, nil
}

func canStop(ctx context.Context, cn *cli.Connection, node uint64, allowFew bool) (*diagnose.Verdict, error) {
	got, _, err := cli.Diagnose(ctx, cn,
		func(ctx context.Context, s adminv1.FindingServiceClient) (*adminv1.CanStopResponse, []*adminv1.Finding, error) {
			got, err := s.CanStop(ctx, &adminv1.CanStopRequest{Node: node, AllowFewReplicas: allowFew})
			return got, got.GetFindings(), err
		})
	return &diagnose.Verdict{
		Node:     node,
		OK:       got.GetOk(),
		Lasting:  got.GetLasting(),
		Findings: diagnose.FindingsOf(got.GetFindings()),
	}, err
}

// transientErrors are the errors that a restarting node causes.
var transientErrors = []explain.ID{explain.NotConnected, explain.Disconnected, explain.Timeout, explain.NodeRequest}

// isUnresolved reports whether err says that the only address is a name that does not resolve. The Helm chart relies on
// this: its pods ask at a name that resolves only while another pod stays, so that they do not wait for each other when
// all stop.
func isUnresolved(cn *cli.Connection, err error) bool {
	_, failed := errors.AsType[*net.DNSError](err)
	return failed && len(cli.HostPorts(cn.Address())) == 1
}

// awaitYes asks at least once, and again until the answer is yes, waiting cannot help, or the time is over. It tells
// the user what it waits for.
func awaitYes(
	ctx context.Context, cn *cli.Connection, wait time.Duration, ask func() (*diagnose.Verdict, error),
) (*diagnose.Verdict, error) {
	deadline := time.Now().Add(wait)
	lastReason := ""
	for {
		v, err := ask()
		reason := "" // why the command waits; empty if it does not
		p, isProblem := errors.AsType[*problem.Error](err)
		if isProblem && slices.Contains(transientErrors, p.ID) && !isUnresolved(cn, err) {
			reason = p.What
		} else if err == nil && !v.OK && !v.Lasting && len(v.Findings) > 0 {
			reason = v.Findings[0].Why
		}
		if reason == "" || time.Now().After(deadline) {
			return v, err
		}
		if reason != lastReason {
			lastReason = reason
			fmt.Fprintln(cn.App.Err, "waiting:", reason)
		}
		if !backoff.Sleep(ctx, min(time.Until(deadline), canStopAgain)) {
			return v, err
		}
	}
}
