package cluster

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/moves"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func clusterRemoveCommand(a *cli.App) *cobra.Command {
	var r *reshaping
	var cancel bool
	c := &cobra.Command{
		Use:   "remove NODE",
		Short: "Copy the replicas of a node to others, and remove it from the cluster",
		Long: `Copy the replicas of a node to the other nodes, and then remove the node from the cluster.
Clients can publish and read all the time. The node's process exits when it has left.
Its data directory can never be used again, and the cluster revokes its certificate. If the
certificate stays valid, for example because other nodes share it, the command says so.

The command waits until the node has left. Ctrl-C ends the command, but not the removal:
call the command again to see the progress, or with --cancel to keep the node.

If the node is down permanently, its replicas are copied from the other nodes that have them.

NODE is the number or the address of a node, as tidewire cluster status shows them. The host name
of an address is enough.`,
		Example: "  tidewire cluster remove 5 --dry-run\n" +
			"  tidewire cluster remove 5\n" +
			"  tidewire cluster remove tidewire-4     # a pod in Kubernetes\n" +
			"  tidewire cluster remove 5 --cancel",
		Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			id, err := resolveNode(r.cn, c, args[0])
			switch {
			case err != nil:
				return err
			case cancel && r.dryRun:
				return cli.Usage(c, errors.New("--cancel and --dry-run exclude each other"))
			case cancel:
				return r.cancelRemoval(c, id)
			}
			return r.run(c, removalOf(id, 0 /* no successor */))
		},
	}
	r = newReshaping(a, c)
	r.yes.FlagFor(c, "node")
	c.Flags().BoolVar(&cancel, "cancel", false, "keep the node; replicas that have already moved stay where they are")
	r.cn.CompleteNodes(c)
	return c
}

func clusterReplaceCommand(a *cli.App) *cobra.Command {
	var r *reshaping
	var with uint64
	c := &cobra.Command{
		Use:   "replace NODE --with NEW",
		Short: "Move the replicas of a node to a new one, and remove the old node",
		Long: `Copy the replicas of a node to another node, and then remove the old node from the cluster.
Start the new node first, with --join. Clients can publish and read all the time.

The command waits until the old node has left. Ctrl-C ends the command, but not the work:
call the command again to see the progress. tidewire cluster remove NODE --cancel keeps the
old node.

If the new node should start with an empty disk at the same address, because the old disk is
lost, use tidewire server --replace instead.`,
		Example: "  tidewire cluster replace 2 --with 4",
		Args:    cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			id, err := resolveNode(r.cn, c, args[0])
			switch {
			case err != nil:
				return err
			case with == 0:
				return cli.Usage(c, errors.New("--with is missing: give the number of the node that takes the replicas"))
			case with == id:
				return cli.Usage(c, fmt.Errorf("--with names node %d itself", id))
			}
			return r.run(c, removalOf(id, with))
		},
	}
	r = newReshaping(a, c)
	r.yes.FlagFor(c, "node")
	c.Flags().Uint64Var(&with, "with", 0, "number of the `NODE` that takes the replicas")
	r.cn.CompleteNodes(c, "with")
	return c
}

// removalOf describes the removal of node id. If successor is not 0, that node takes its replicas.
func removalOf(id, successor uint64) *reshape {
	command := fmt.Sprintf("tidewire cluster remove %d", id)
	var answer *adminv1.RemoveNodeResponse // set by ask, for plan
	change := &reshape{
		Verb:   "moving",
		Moves:  &adminv1.ListMovesRequest{From: id},
		Again:  command,
		Stop:   command + " --cancel",
		Done:   func(now *adminv1.Cluster, _ *moves.WorkJSON) bool { return findMember(now, id) == nil },
		failed: fmt.Sprintf("node %d was not removed", id),
		node:   id,
		ask: func(ctx context.Context, s adminv1.ClusterServiceClient, check bool) (*adminv1.Work, error) {
			got, err := s.RemoveNode(ctx, &adminv1.RemoveNodeRequest{Node: id, Successor: successor, ValidateOnly: check})
			answer = got
			return got.GetWork(), err
		},
		plan: func(now *adminv1.Cluster, w *moves.WorkJSON) string {
			to := "other nodes"
			if successor != 0 {
				to = fmt.Sprintf("node %d", successor)
			}
			if findMember(now, id) == nil {
				return fmt.Sprintf("node %d is no longer in the cluster", id)
			}
			s := fmt.Sprintf("node %d passes %s to %s, and then leaves the cluster", id, w.Copies(), to)
			if successor != 0 && w.Replicas > 0 {
				s += fmt.Sprintf("\nIf node %d already has a replica of a partition, another node takes this one.", successor)
			}
			switch {
			case answer.GetRevokesCertificate():
				s += "\nThe cluster then revokes its certificate."
			case answer.GetCertificateKeptReason() != "":
				s += "\nIts certificate stays valid, because " + answer.GetCertificateKeptReason() + "."
			}
			return s
		},
		question: func(now *adminv1.Cluster) (text string, harmless bool) {
			question := fmt.Sprintf("Remove node %d from the cluster?", id)
			stay := 0
			for _, n := range now.Nodes {
				if n.Id != id && !n.Removing {
					stay++
				}
			}
			switch stay {
			case 1:
				return "The cluster then has one node, whose disk has the only copy of all records. " + question, false
			case 2:
				return "The cluster then has two nodes, and needs both to take publishes. " + question, false
			}
			return question, true
		},
		ended: func(*adminv1.Cluster) string {
			return fmt.Sprintf("node %d has left the cluster; you can delete its data directory", id)
		},
	}
	if successor != 0 {
		change.Again = fmt.Sprintf("tidewire cluster replace %d --with %d", id, successor)
	}
	return change
}

// cancelRemoval keeps a node that was being removed.
func (r *reshaping) cancelRemoval(c *cobra.Command, id uint64) error {
	var before *adminv1.Cluster
	err := nodeCall(c.Context(), r.cn, "the removal was not cancelled",
		func(ctx context.Context, conn *grpc.ClientConn) error {
			s := adminv1.NewClusterServiceClient(conn)
			got, err := s.GetCluster(ctx, &adminv1.GetClusterRequest{})
			if err == nil {
				before = got.Cluster
				_, err = s.KeepNode(ctx, &adminv1.KeepNodeRequest{Node: id})
			}
			return err
		})
	if err != nil {
		return err
	}
	return r.v.Print(reshapeJSON{Done: true}, func() {
		fmt.Fprintln(r.cn.App.Out, keptText(before, id))
	})
}

// keptText describes the result of cancelRemoval. before is the cluster before the call.
func keptText(before *adminv1.Cluster, id uint64) string {
	if n := findMember(before, id); n != nil && !n.Removing {
		return fmt.Sprintf("node %d was not being removed: there was nothing to cancel", id)
	}
	return fmt.Sprintf("node %d stays; to spread the replicas evenly again, run `tidewire cluster rebalance`", id)
}
