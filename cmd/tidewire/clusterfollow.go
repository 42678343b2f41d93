package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/internal/problem"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// followed is a change that the cluster carries out by itself while a command waits.
type followed struct {
	verb  string                    // what the cluster does, for the progress
	moves *adminv1.ListMovesRequest // the moves that belong to the change
	done  func(now *adminv1.Cluster, left *workJSON) bool
	again string // the command that shows the progress again
	stop  string // the command that stops the change; may be empty
}

const (
	followAgain    = 300 * time.Millisecond // how soon the command asks again
	followPatience = time.Minute            // how long it may get no answer
)

// goesOn says how to watch a change after the command has ended, and how to stop it.
func (f *followed) goesOn() string {
	s := fmt.Sprintf("the cluster goes on by itself; `%s` shows the progress", f.again)
	if f.stop != "" {
		s += fmt.Sprintf(", and `%s` stops it", f.stop)
	}
	return s
}

// follow shows the progress of a change until the change is complete, or until Ctrl-C. It returns the state of the cluster after the change.
// Any node can answer, so nodes may stop and leave meanwhile.
func (cn *connection) follow(ctx context.Context, f *followed) (*adminv1.Cluster, error) {
	ctx, stop := interruptible(ctx)
	defer stop()
	var bar *progress
	defer func() { bar.stop() }()
	var at advance
	addresses := cn.candidates()
	var advertised []string
	for answered := time.Now(); ; {
		now, moves, err := cn.look(ctx, addresses, f.moves)
		switch {
		case ctx.Err() != nil:
		case err == nil:
			answered = time.Now()
			for _, n := range now.Nodes {
				advertised = union(advertised, addressesOf(n))
			}
			left := toWorkJSON(moves.Left)
			if f.done(now, &left) {
				return now, nil
			}
			at.set(now, left, moves.Moves)
			if bar == nil {
				bar = cn.app.progress(f.verb, at.total, at.look)
			}
		case time.Since(answered) > followPatience:
			return nil, &problem.Error{ID: explain.NodeRequest, What: "the progress cannot be shown", Err: err, Todo: f.goesOn()}
		default:
			addresses = union(addresses, cn.answering(ctx, advertised))
			addresses = append(addresses[1:], addresses[0]) // the first node may hang
		}
		select {
		case <-time.After(followAgain):
		case <-ctx.Done():
			bar.stop()
			bar = nil
			fmt.Fprintln(cn.app.err, f.goesOn())
			return nil, problem.Silent(problem.ExitInterrupted)
		}
	}
}

// look asks the first node that answers for the state of the cluster and for the moves.
func (cn *connection) look(ctx context.Context, addresses []string, r *adminv1.ListMovesRequest) (now *adminv1.Cluster, moves *adminv1.ListMovesResponse, err error) {
	ctx, cancel := cn.request(ctx)
	defer cancel()
	err = cn.askAdminAt(ctx, addresses, func(ctx context.Context, conn *grpc.ClientConn) error {
		got, err := adminv1.NewClusterServiceClient(conn).GetCluster(ctx, &adminv1.GetClusterRequest{})
		if err != nil {
			return err
		}
		now = got.Cluster
		moves, err = listMoves(ctx, conn, r)
		return err
	})
	return now, moves, err
}

// addressesOf returns the addresses at which a node may answer.
func addressesOf(n *adminv1.Member) []string {
	return slices.DeleteFunc([]string{n.Address, n.ExternalAddress}, func(a string) bool { return a == "" })
}
