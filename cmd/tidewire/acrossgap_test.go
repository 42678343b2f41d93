//go:build !race

package main

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/fieldmaskpb"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/mirror"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// afterGap is where a partition continues after a recovery.
const afterGap = 1_000_000_000_000

// streamWithGap restores a stream with an open loss. The records 1 to 3 come before it, and 4 after it; they are a day old.
func (c *shell) streamWithGap(name string) {
	ctx, streams := c.t.Context(), adminv1.NewStreamServiceClient(c.clients().Admin)
	st := sure(streams.CreateStream(ctx, &adminv1.CreateStreamRequest{Stream: &adminv1.Stream{Name: name, Restoring: true}})).Stream
	r, ms := &adminv1.RestoreRecordsRequest{Id: st.Id, LostStartOffset: 3, LostEndOffset: afterGap}, time.Now().Add(-24*time.Hour).UnixMilli()
	for i, offset := range []uint64{0, 1, 2, afterGap} {
		var b wire.Builder
		b.Reset(nil, wire.MaxBatch)
		if err := b.Append(name, nil, fmt.Append(nil, i+1), nil, ms); err != nil {
			c.t.Fatal(err)
		}
		r.Runs = (&wire.Run{Base: offset, Epoch: 1, Time: uint64(ms), Batches: b.Finish(0, false)}).AppendTo(r.Runs)
	}
	sure(streams.RestoreRecords(ctx, r))
	sure(streams.UpdateStream(ctx, &adminv1.UpdateStreamRequest{Stream: &adminv1.Stream{Name: name},
		UpdateMask: &fieldmaskpb.FieldMask{Paths: []string{"restoring"}}}))
}

// mentions runs a command line, and looks for a text in all its output. All white space counts as one space.
func (c *shell) mentions(line, want string) {
	c.t.Helper()
	r := c.run(strings.Fields(line)...)
	if got := strings.Join(strings.Fields("^ "+r.out+" $ "+r.err), " "); !strings.Contains(got, want) {
		c.t.Errorf("tidewire %s: no %q in: %s", line, want, got)
	}
}

func TestCommandsAcrossAGap(t *testing.T) {
	for _, dismissed := range []bool{false, true} {
		t.Run(fmt.Sprint("dismissed=", dismissed), func(t *testing.T) {
			t.Parallel()
			c, other := newCLI(t, clitest.StartNode(t, t.TempDir(), false)), newCLI(t, clitest.StartNode(t, t.TempDir(), false))
			address, backups := c.env["TIDEWIRE_SERVER"], t.TempDir()
			for _, name := range []string{"a", "dead"} {
				if c.streamWithGap(name); dismissed {
					c.ok("partition", "dismiss", name, "0", "--yes")
				}
			}
			_ = sure(c.clients().Client.Queue(t.Context(), "q", "a", client.MaxDeliveries(5), client.DeadLetter("dead"))).Close()
			c.typing("5\n6\n").ok("pub", "a")

			c.mentions("sub a --from first --no-follow", "^ 1 2 3 4 5 6 $")
			c.mentions("sub a --last 4 --no-follow", "^ 3 4 5 6 $")
			c.mentions("sub a --from 5000 --no-follow", "^ 4 5 6 $")
			c.mentions("sub a --from 1h --no-follow", "^ 5 6 $")
			c.mentions("stream ls", "a a a.> 1 at most 6 ")
			c.mentions("stream edit a --max-records 4", "about 2 of at most 6 records")
			c.mentions("stream edit a --max-age 1h", "about 4 of at most 6 records")
			c.mentions("stream purge a --before 1h --dry-run", " 4 records")

			c.mentions("sub a --as g --count 1", "^ 1 $")
			c.mentions("consumer show g", "lag 5 records")
			c.mentions("consumer seek g next --yes --json", `"skipped": 5`)
			c.mentions("consumer seek g offset:2 --yes --json", `"repeated": 4`)
			c.ok("consumer", "seek", "q", "next", "--yes") // forgets what the worker above has fetched
			c.ok("consumer", "seek", "q", "first", "--yes")
			c.ok("consumer", "reject", "q", fmt.Sprint(afterGap+1), "--yes")

			c.mentions("backup create "+backups, " 11 records")
			c.ok("backup", "verify", backups)
			other.ok("backup", "restore", backups)
			for _, side := range []*shell{c, other} {
				side.mentions("consumer show q", "lag 5 records")
				side.mentions("sub a --queue q --count 5", "^ 1 2 3 4 6 $")
				side.mentions("sub a --as g --count 4", "^ 3 4 5 6 $")
			}

			other.ok("stream", "rm", "a", "--yes")
			if dismissed {
				other.mentions("mirror a --once --from "+address, "copied 6 records")
				other.mentions("stream ls", "a a a.> 1 at most 6 ")
			} else {
				other.mentions("mirror a --once --from "+address, "partition dismiss a 0")
				checkMirrorLacks(t, c, other, 3)
				c.mentions("consumer redrive q --yes", "repeat the redrive")
			}
			c.ok("consumer", "redrive", "q", "--yes")
			c.mentions("sub a --queue q --count 1", "^ 5 $")
			c.ok("stream", "purge", "a", "--subject", "a", "--before", "1h", "--yes=a")
			c.mentions("sub a --last 9 --no-follow", "^ 5 6 $")
		})
	}
}

// checkMirrorLacks promotes the mirror of stream a, which waits at the loss.
func checkMirrorLacks(t *testing.T, source, target *shell, want uint64) {
	m := &mirror.Mirror{Name: "a", Target: target.clients(), Note: func(string) {}}
	m.Source = m.FromTidewire(source.clients())
	sure(m.Find(t.Context()))
	err := m.Round(t.Context())
	if lag, missing := m.Progress().Behind, sure(m.Promote(t.Context())).Missing; lag != want || missing != want {
		t.Errorf("the lag is %d, and the promoted stream lacks %d records, want %d (%v)", lag, missing, want, err)
	}
}

func TestLogCommandsAcrossAGap(t *testing.T) {
	dir := t.TempDir()
	n := clitest.StartNode(t, dir, false)
	c := newCLI(t, n)
	t.Run("restore", func(t *testing.T) { newCLI(t, n).streamWithGap("a") }) // its clients end before the node
	clitest.StopNode(t, n)
	c.mentions("log verify "+dir, " 4 records: no corruption")
	c.mentions("log dump "+dir+"/partitions/1", " 0 records, offsets [4,294,967,")
}
