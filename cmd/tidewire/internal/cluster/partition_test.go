package cluster

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
)

func TestPreviewOfPartitionRecovery(t *testing.T) {
	t.Parallel()
	got := printed(func(a *cli.App) {
		a.Width = 80
		printSurvivors(a, []survivorJSON{
			{Partition: 0, Node: 1, Discarded: []uint64{2, 3}, Absent: []uint64{3}, End: 7, Next: 1e12, Corrupt: 2},
			{Partition: 1, Node: 2, Discarded: []uint64{3}, End: 7, Next: 7},
			{Partition: 2, Node: 2, Discarded: []uint64{3}, Next: 1e12},
		})
	})
	for _, want := range []string{"node 2, node 3 (down)", "records from offset 7 on; 2 corrupt ranges", "nothing\n", "ALL RECORDS", "deletes its replica"} {
		if !strings.Contains(got, want) {
			t.Errorf("no %q in:\n%s", want, got)
		}
	}
}
