package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/internal/impact"
	"github.com/tidewire/tidewire/internal/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// workJSON is how much has to move, as --json prints it.
type workJSON struct {
	Partitions  uint32 `json:"partitions" doc:"partitions whose replicas have to be copied, removed or led by another node"`
	Replicas    uint32 `json:"replicas" doc:"replicas that have to be copied to another node"`
	Bytes       uint64 `json:"bytes" doc:"size of these replicas, without the part that is already copied"`
	Leaderships uint32 `json:"leaderships" doc:"leaderships that drained and leaving nodes have to pass to other nodes"`
}

func toWorkJSON(w *adminv1.Work) workJSON {
	return workJSON{w.GetPartitions(), w.GetReplicas(), w.GetBytes(), w.GetLeaderships()}
}

// copies is the number and the size of the replicas.
func (w *workJSON) copies() string {
	return impact.Copies(w.Replicas, w.Bytes)
}

// moveJSON is a partition whose replicas are moving, as --json prints it.
type moveJSON struct {
	Stream    string   `json:"stream" doc:"name of the stream"`
	Partition uint32   `json:"partition" doc:"number of the partition, from 0"`
	From      []uint64 `json:"from" doc:"nodes that will remove their replica, or a drained node that cannot pass the leadership on"`
	To        []uint64 `json:"to" doc:"nodes that are getting a replica"`
	Bytes     uint64   `json:"bytes" doc:"bytes to copy"`
	Copied    uint64   `json:"copied_bytes" doc:"bytes that are copied"`
	PerSecond uint64   `json:"bytes_per_s" doc:"bytes copied in the last second"`
	WaitsFor  string   `json:"waits_for,omitempty" doc:"why the move makes no progress, and what helps"`
}

func toMovesJSON(moves []*adminv1.Move) []moveJSON {
	out := []moveJSON{}
	for _, m := range moves {
		out = append(out, moveJSON{m.Stream, m.Partition, append([]uint64{}, m.From...), append([]uint64{}, m.To...), m.Bytes, m.CopiedBytes, m.BytesPerSecond, m.WaitsFor})
	}
	return out
}

// progress says how far the move is.
func (m *moveJSON) progress() string {
	switch {
	case m.WaitsFor != "":
		return m.WaitsFor
	case len(m.To) == 0:
		return "removes a replica"
	}
	s := fmt.Sprintf("%s of %s", prose.Size(m.Copied), prose.Size(m.Bytes))
	if m.PerSecond > 0 {
		left := time.Duration(float64(m.Bytes-min(m.Copied, m.Bytes)) / float64(m.PerSecond) * float64(time.Second))
		s += fmt.Sprintf(", %s/s, %s left", prose.Size(m.PerSecond), left.Round(time.Second))
	}
	return s
}

// showMoves lists what moves now, and says what is left.
func (a *app) showMoves(moves []moveJSON, left *workJSON) {
	if len(moves) > 0 {
		rows := [][]string{{"STREAM", "PARTITION", "FROM", "TO", "COPIED"}}
		for i := range moves {
			m := &moves[i]
			rows = append(rows, []string{m.Stream, strconv.FormatUint(uint64(m.Partition), 10), numbers(m.From), numbers(m.To), m.progress()})
		}
		fmt.Fprintln(a.out)
		a.headed(rows)
	}
	if left.Replicas > 0 {
		fmt.Fprintf(a.out, "\n%s left to copy\n", left.copies())
	}
}

// numbers lists nodes.
func numbers(nodes []uint64) string {
	var s []string
	for _, n := range nodes {
		s = append(s, strconv.FormatUint(n, 10))
	}
	return prose.OrDash(strings.Join(s, ","))
}

// listMoves asks for the moves. Nodes of older versions have none.
func listMoves(ctx context.Context, conn *grpc.ClientConn, r *adminv1.ListMovesRequest) (*adminv1.ListMovesResponse, error) {
	got, err := adminv1.NewClusterServiceClient(conn).ListMoves(ctx, r)
	if status.Code(err) == codes.Unimplemented {
		return &adminv1.ListMovesResponse{}, nil
	}
	return got, err
}
