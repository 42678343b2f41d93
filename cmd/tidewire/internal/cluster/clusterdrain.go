package cluster

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/moves"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// resolveNode returns the number of the node that s names. s is a number or an address: host:port, the host, or the
// first label of the host, such as the name of a pod.
func resolveNode(cn *cli.Connection, c *cobra.Command, s string) (uint64, error) {
	if id, err := strconv.ParseUint(s, 10, 64); err == nil && id > 0 {
		return id, nil
	}
	unknown := cli.Usage(c,
		fmt.Errorf("%q is neither the number nor the address of a node: `tidewire cluster status` shows both", s))
	if s == "" || strings.Trim(s, "-0123456789") == "" {
		return 0, unknown
	}
	now, err := clusterStatus(c.Context(), cn, false /* findings */)
	if err != nil {
		return 0, err
	}
	var found []uint64
	names := func(address string) bool {
		host, _, _ := net.SplitHostPort(address)
		first, _, _ := strings.Cut(host, ".")
		return s == address || s == host || s == first
	}
	for _, n := range now.Nodes {
		if names(n.Address) || names(n.External) {
			found = append(found, n.ID)
		}
	}
	if len(found) > 1 {
		return 0, cli.Usage(c, fmt.Errorf("%d nodes have the address %q: give the number of one, or add its port",
			len(found), s))
	}
	if len(found) == 0 {
		return 0, unknown
	}
	return found[0], nil
}

func clusterDrainCommand(a *cli.App) *cobra.Command {
	var r *reshaping
	c := &cobra.Command{
		Use:   "drain NODE",
		Short: "Pass the leaderships of a node to others, before maintenance",
		Long: `Pass all leaderships of a node to other nodes, so that you can stop the node without
disturbing anyone. Until tidewire cluster undrain, the node leads nothing and gets no new
replicas, also after a restart. It keeps the replicas that it has.

The command waits until the node leads nothing. Ctrl-C ends the command, but not the drain.

NODE is the number or the address of a node, as tidewire cluster status shows them. The host name
of an address is enough.`,
		Example: "  tidewire cluster drain 2\n  tidewire cluster drain 2 && ssh b systemctl stop tidewire",
		Args:    cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			id, err := resolveNode(r.cn, c, args[0])
			if err != nil {
				return err
			}
			undrain := "tidewire cluster undrain " + prose.QuoteArg(args[0])
			return r.run(c, &reshape{
				Verb:   "draining",
				Moves:  &adminv1.ListMovesRequest{From: id},
				Again:  "tidewire cluster drain " + prose.QuoteArg(args[0]),
				Stop:   undrain,
				Done:   func(_ *adminv1.Cluster, left *moves.WorkJSON) bool { return left.Leaderships == 0 },
				failed: fmt.Sprintf("node %d was not drained", id),
				ask: func(ctx context.Context, s adminv1.ClusterServiceClient, check bool) (*adminv1.Work, error) {
					got, err := s.DrainNode(ctx, &adminv1.DrainNodeRequest{Node: id, ValidateOnly: check})
					r.onlyHere = got.GetOnlyHere()
					return got.GetWork(), err
				},
				plan: func(_ *adminv1.Cluster, w *moves.WorkJSON) string {
					s := fmt.Sprintf("node %d passes %s to other nodes", id, prose.Plural(w.Leaderships, "leadership"))
					if w.Leaderships == 0 {
						s = fmt.Sprintf("node %d has no leadership that another node can take", id)
					}
					return s + onlyHereText(id, r.onlyHere)
				},
				ended: func(now *adminv1.Cluster) string { return drainedText(now, id, r.onlyHere) },
			})
		},
	}
	r = newReshaping(a, c)
	r.cn.CompleteNodes(c)
	return c
}

// drainedText says what the user can do with a drained node. onlyHere are the streams whose only replica of a partition
// is on it.
func drainedText(now *adminv1.Cluster, id uint64, onlyHere []string) string {
	switch {
	case findMember(now, id).GetRemoving():
		return fmt.Sprintf(
			"node %d is drained, and is leaving the cluster: do not stop it before it has left. `tidewire cluster remove %d` shows the progress",
			id, id)
	case len(onlyHere) > 0:
		return fmt.Sprintf(
			"node %d is drained, but while it is stopped, nobody can use these streams: %s. After the maintenance, run `tidewire cluster undrain %d`",
			id, prose.SomeNames(onlyHere), id)
	case len(now.Problems) > 0:
		return fmt.Sprintf(
			"node %d is drained, but the cluster has problems: run `tidewire cluster can-stop %d` before you stop the node",
			id, id)
	}
	return fmt.Sprintf("node %d is drained: you can stop it. After the maintenance, run `tidewire cluster undrain %d`",
		id, id)
}

// onlyHereText says which streams nobody can use while a node is stopped.
func onlyHereText(node uint64, streams []string) string {
	if len(streams) == 0 {
		return ""
	}
	return fmt.Sprintf(
		"\nThese streams have their only replica on node %d, and nobody can use them while it is stopped: %s.\nTo add replicas, run `tidewire stream edit %s --replicas 3`.",
		node, prose.SomeNames(streams), streams[0])
}

// undrainJSON is the result of undrain, as --json prints it.
type undrainJSON struct {
	Node uint64 `json:"node" doc:"number of the node"`
}

func clusterUndrainCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "undrain NODE",
		Short: "End the drain or the probation of a node",
		Long: `End the drain of a node. The node takes back the leaderships that it should have, and gets
new replicas again.

This also ends the probation of a node that was sick. A node that is still sick gets a new one.`,
		Example: "  tidewire cluster undrain 2\n  tidewire cluster undrain 2 && tidewire cluster status --wait 5m",
		Args:    cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			id, err := resolveNode(cn, c, args[0])
			if err != nil {
				return err
			}
			err = nodeCall(c.Context(), cn, fmt.Sprintf("node %d was not undrained",
				id), func(ctx context.Context, conn *grpc.ClientConn) error {
				_, err := adminv1.NewClusterServiceClient(conn).UndrainNode(ctx, &adminv1.UndrainNodeRequest{Node: id})
				return err
			})
			if err != nil {
				return err
			}
			return v.Print(undrainJSON{id}, func() {
				fmt.Fprintf(a.Out, "node %d is in use again, and takes back its leaderships unless it is sick\n", id)
			})
		},
	}
	cn = a.Connection(c)
	cn.CompleteNodes(c)
	v = a.View(c, undrainJSON{})
	return c
}
