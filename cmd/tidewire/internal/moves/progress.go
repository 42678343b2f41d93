package moves

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// tracker keeps the progress of a change of the cluster. One goroutine updates it, and another shows it.
type tracker struct {
	total int64 // units of work when the change was first seen

	mu          sync.Mutex
	first, left WorkJSON  // the work that was left at the first update, and at the last one
	changed     time.Time // when left last changed
	waits       string    // why there is no progress
	samples     []sample  // of the last rateTime
}

// sample is the number of bytes that were left at some time.
type sample struct {
	at    time.Time
	bytes uint64
}

// rateTime is the time over which the rate is measured.
const rateTime = 5 * time.Second

// stillTime is how long there may be no progress before the command says why. Shorter pauses are normal.
const stillTime = 1500 * time.Millisecond

// units sums up the work in one number for the progress bar. Each replica, partition and leadership counts as 1 MiB,
// because it takes some time even if there is nothing to copy.
func (w *WorkJSON) units() int64 {
	return int64(w.Bytes) + int64(w.Replicas+w.Partitions+w.Leaderships)<<20
}

// update records the work that is left, and why it waits.
func (t *tracker) update(cluster *adminv1.Cluster, left WorkJSON, moves []*adminv1.Move) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	if t.total == 0 {
		t.first = left
		t.total = max(left.units(), 1)
	}
	if t.changed.IsZero() || left != t.left {
		t.changed = now
	}
	t.left = left
	t.waits = ""
	for _, m := range moves {
		if m.WaitsFor != "" {
			t.waits = fmt.Sprintf("%s, partition %d: %s", m.Stream, m.Partition, m.WaitsFor)
			break
		}
	}
	if t.waits == "" && now.Sub(t.changed) > stillTime {
		t.waits = whyNoProgress(cluster, &left, moves)
	}
	t.samples = append(t.samples, sample{at: now, bytes: left.Bytes})
	for now.Sub(t.samples[0].at) > rateTime {
		t.samples = t.samples[1:]
	}
}

// whyNoProgress says what the cluster is doing while nothing is copied and no move gives a reason.
func whyNoProgress(now *adminv1.Cluster, left *WorkJSON, moves []*adminv1.Move) string {
	var down, leaving []uint64
	hasLeader := false
	for _, n := range now.GetNodes() {
		hasLeader = hasLeader || n.Role == "leader"
		if !n.Reachable {
			down = append(down, n.Id)
		}
		if n.Removing {
			leaving = append(leaving, n.Id)
		}
	}
	copying := slices.ContainsFunc(moves, func(m *adminv1.Move) bool { return len(m.To) > 0 })
	switch {
	case !hasLeader:
		return "waiting for the nodes to elect a leader of the catalog"
	case left.Replicas > 0 && len(moves) == 0 && len(down) > 0:
		return fmt.Sprintf("waiting for a node that can take the next replica; these do not answer: %s", cli.NodeList(down))
	case left.Replicas > 0 && len(moves) == 0:
		return "waiting for a node that can take the next replica"
	case copying:
		return "waiting for the new replicas to catch up"
	case len(moves) > 0:
		return "removing the old replicas"
	case left.Leaderships > 0:
		return "waiting for other replicas that can lead"
	case now.GetRebalancing():
		return "waiting for the preferred nodes to lead"
	case len(leaving) > 0:
		return fmt.Sprintf("all replicas are copied; waiting for node %s to leave", cli.NodeList(leaving))
	}
	return ""
}

// status returns how much is done, in units and as text.
func (t *tracker) status() (done int64, text string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	of := func(first, left uint32, one string) string {
		return fmt.Sprintf("%s of %s", prose.Count(first-min(left, first)), prose.Plural(first, one))
	}
	switch {
	case t.first.Replicas > 0:
		text = of(t.first.Replicas, t.left.Replicas, "replica") + ", " + prose.Size(t.left.Bytes) + " left"
	case t.first.Leaderships > 0:
		text = of(t.first.Leaderships, t.left.Leaderships, "leadership")
	default:
		text = of(t.first.Partitions, t.left.Partitions, "partition")
	}
	begin := t.samples[0]
	end := t.samples[len(t.samples)-1]
	if took := end.at.Sub(begin.at).Seconds(); took > 0 && begin.bytes > end.bytes {
		text += fmt.Sprintf(", %s/s", prose.Size(int64(float64(begin.bytes-end.bytes)/took)))
	}
	if t.waits != "" {
		text += "; " + t.waits
	}
	return max(t.total-t.left.units(), 0), text
}
