package moves

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Change is a change that the cluster carries out by itself while a command waits.
type Change struct {
	Verb  string                    // what the cluster does, for the progress
	Moves *adminv1.ListMovesRequest // the moves that belong to the change
	Done  func(now *adminv1.Cluster, left *WorkJSON) bool
	Again string // the command that shows the progress again
	Stop  string // the command that stops the change; may be empty
}

const (
	pollInterval  = 300 * time.Millisecond // how soon the command asks again
	followTimeout = time.Minute            // how long it may get no answer
)

// HowToFollow says how to watch a change after the command has ended, and how to stop it.
func (change *Change) HowToFollow() string {
	s := fmt.Sprintf("the cluster continues by itself; `%s` shows the progress", change.Again)
	if change.Stop != "" {
		s += fmt.Sprintf(", and `%s` stops it", change.Stop)
	}
	return s
}

// Follow shows the progress of a change until the change is complete, or until Ctrl-C. It returns the state of the
// cluster after the change. Any node can answer, so nodes may stop and leave meanwhile.
func Follow(ctx context.Context, cn *cli.Connection, change *Change) (*adminv1.Cluster, error) {
	ctx, stop := cli.Interruptible(ctx)
	defer stop()
	var bar *cli.Progress
	defer func() { bar.Stop() }()
	var progress tracker
	addresses := cn.Candidates()
	var advertised []string
	answered := time.Now()
	for {
		now, moves, err := fetchState(ctx, cn, addresses, change.Moves)
		switch {
		case ctx.Err() != nil:
			// The user has pressed Ctrl-C. Sleep below returns false at once, and that ends the command.
		case err == nil:
			answered = time.Now()
			for _, n := range now.Nodes {
				advertised = cli.Union(advertised, cli.AddressesOf(n))
			}
			left := ToWorkJSON(moves.Left)
			if change.Done(now, &left) {
				return now, nil
			}
			progress.update(now, left, moves.Moves)
			if bar == nil {
				bar = cn.App.Progress(change.Verb, progress.total, progress.status)
			}
		case time.Since(answered) > followTimeout:
			return nil, &problem.Error{
				ID:   explain.NodeRequest,
				What: "the progress cannot be shown",
				Err:  err,
				Todo: change.HowToFollow(),
			}
		default:
			// The known nodes may have stopped or left, so also try those whose addresses the cluster has advertised.
			addresses = cli.Union(addresses, cn.Answering(ctx, advertised))
			addresses = append(addresses[1:], addresses[0]) // the first node may hang
		}
		if !backoff.Sleep(ctx, pollInterval) {
			bar.Stop()
			bar = nil
			fmt.Fprintln(cn.App.Err, change.HowToFollow())
			return nil, problem.Silent(problem.ExitInterrupted)
		}
	}
}

// fetchState asks the first node that answers for the state of the cluster and for the moves.
func fetchState(
	ctx context.Context, cn *cli.Connection, addresses []string, r *adminv1.ListMovesRequest,
) (now *adminv1.Cluster, moves *adminv1.ListMovesResponse, err error) {
	ctx, cancel := cn.Request(ctx)
	defer cancel()
	err = cn.AskAdminAt(ctx, addresses, func(ctx context.Context, conn *grpc.ClientConn) error {
		api := adminv1.NewClusterServiceClient(conn)
		got, err := api.GetCluster(ctx, &adminv1.GetClusterRequest{})
		if err != nil {
			return err
		}
		now = got.Cluster
		moves, err = api.ListMoves(ctx, r)
		return err
	})
	return now, moves, err
}
