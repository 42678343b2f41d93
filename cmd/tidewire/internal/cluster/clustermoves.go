package cluster

import (
	"fmt"
	"strconv"
	"time"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/moves"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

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
		out = append(out, moveJSON{
			Stream:    m.Stream,
			Partition: m.Partition,
			From:      append([]uint64{}, m.From...),
			To:        append([]uint64{}, m.To...),
			Bytes:     m.Bytes,
			Copied:    m.CopiedBytes,
			PerSecond: m.BytesPerSecond,
			WaitsFor:  m.WaitsFor,
		})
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
func showMoves(a *cli.App, moves []moveJSON, left *moves.WorkJSON) {
	if len(moves) > 0 {
		rows := [][]string{{"STREAM", "PARTITION", "FROM", "TO", "COPIED"}}
		for i := range moves {
			m := &moves[i]
			rows = append(rows, []string{m.Stream, strconv.FormatUint(uint64(m.Partition), 10), cli.NodeList(m.From),
				cli.NodeList(m.To), m.progress()})
		}
		fmt.Fprintln(a.Out)
		a.Headed(rows)
	}
	if left.Replicas > 0 {
		fmt.Fprintf(a.Out, "\n%s left to copy\n", left.Copies())
	}
}
