package cluster

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/moves"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// reshape describes a change of the cluster that moves replicas or leaderships: a drain, a removal or a rebalance.
// reshaping.run carries it out.
type reshape struct {
	moves.Change
	failed string // what the command says if the change is refused
	// ask requests the change, or only validates it if check is set. It returns what has to move.
	ask   func(ctx context.Context, s adminv1.ClusterServiceClient, check bool) (*adminv1.Work, error)
	plan  func(now *adminv1.Cluster, w *moves.WorkJSON) string // says what will move
	ended func(now *adminv1.Cluster) string                    // says what the user can do next

	// question returns the confirmation prompt for a change that cannot be undone. If it is nil, the command does not
	// ask. For a harmless change, the command asks only in a protected context.
	question func(*adminv1.Cluster) (text string, harmless bool)
	node     uint64 // the node that the question is about
}

// reshapeJSON is the result of a reshape, as --json prints it.
type reshapeJSON struct {
	Done     bool           `json:"done" doc:"the change is complete; false with --no-wait and --dry-run"`
	Moves    moves.WorkJSON `json:"moves" doc:"what had to move when the command began"`
	OnlyHere []string       `json:"only_here,omitempty" doc:"streams that have the only replica of a partition on the drained node"`
}

// reshaping has the connection and the flags that drain, remove, replace and rebalance share.
type reshaping struct {
	cn             *cli.Connection
	v              *cli.View
	yes            cli.Answer
	noWait, dryRun bool
	onlyHere       []string
}

func newReshaping(a *cli.App, c *cobra.Command) *reshaping {
	r := &reshaping{cn: a.Connection(c)}
	c.Flags().BoolVar(&r.noWait, "no-wait", false, "do not wait: the cluster continues by itself")
	c.Flags().BoolVar(&r.dryRun, "dry-run", false, "only say what would move")
	a.ProgressFlags(c)
	r.v = a.View(c, reshapeJSON{})
	return r
}

// run says what the change will move, makes the change, and waits until it is complete.
func (r *reshaping) run(c *cobra.Command, change *reshape) error {
	a := r.cn.App
	cn := r.cn
	if r.noWait && r.dryRun {
		return cli.Usage(c, errors.New("--no-wait and --dry-run exclude each other"))
	}
	var before *adminv1.Cluster
	var work *adminv1.Work
	err := nodeCall(c.Context(), cn, change.failed, func(ctx context.Context, conn *grpc.ClientConn) error {
		s := adminv1.NewClusterServiceClient(conn)
		got, err := s.GetCluster(ctx, &adminv1.GetClusterRequest{})
		if err == nil {
			before = got.Cluster
			work, err = change.ask(ctx, s, true /* check */)
		}
		return err
	})
	if err != nil {
		return err
	}
	out := reshapeJSON{Moves: moves.ToWorkJSON(work), OnlyHere: r.onlyHere}
	if r.dryRun {
		return r.v.Print(out, func() { fmt.Fprintln(a.Out, change.plan(before, &out.Moves)) })
	}
	fmt.Fprintln(a.Err, change.plan(before, &out.Moves))
	if err := r.confirm(c, change, before); err != nil {
		return err
	}
	err = nodeCall(c.Context(), cn, change.failed, func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := change.ask(ctx, adminv1.NewClusterServiceClient(conn), false /* check */)
		return err
	})
	if err != nil {
		return err
	}
	if r.noWait {
		return r.v.Print(out, func() { fmt.Fprintln(a.Out, change.HowToFollow()) })
	}
	now, err := moves.Follow(c.Context(), cn, &change.Change)
	if err != nil {
		return err
	}
	out.Done = true
	return r.v.Print(out, func() { fmt.Fprintln(a.Out, change.ended(now)) })
}

// nodeCall makes an admin call that names a node. If the node refuses it as a bad request, the error points to `cluster
// status`.
func nodeCall(ctx context.Context, cn *cli.Connection, what string, f func(context.Context, *grpc.ClientConn) error) error {
	err := cn.AdminCall(ctx, explain.NodeRequest, what, f)
	if p, ok := errors.AsType[*problem.Error](err); ok && p.ID == explain.BadRequest {
		p.Todo = "`tidewire cluster status` shows the nodes"
	}
	return err
}

// confirm asks the user about a change that cannot be undone.
func (r *reshaping) confirm(c *cobra.Command, change *reshape, now *adminv1.Cluster) error {
	if change.question == nil {
		return nil
	}
	if n := findMember(now, change.node); n == nil || n.Removing {
		return nil // the user confirmed it when it began
	}
	question, harmless := change.question(now)
	if harmless && r.yes == "" {
		if protected, err := r.cn.Protected(c.Context()); err != nil || protected == "" {
			return err
		}
	}
	return r.cn.ConfirmChange(c, "node", fmt.Sprint(change.node), question, r.yes)
}

// findMember returns a node of the cluster, or nil.
func findMember(c *adminv1.Cluster, id uint64) *adminv1.Member {
	for _, n := range c.GetNodes() {
		if n.Id == id {
			return n
		}
	}
	return nil
}
