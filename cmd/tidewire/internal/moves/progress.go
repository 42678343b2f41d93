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
func (a *tracker) update(cluster *adminv1.Cluster, left WorkJSON, moves []*adminv1.Move) {
	a.mu.Lock()
	defer a.mu.Unlock()
	now := time.Now()
	if a.total == 0 {
		a.first = left
		a.total = max(left.units(), 1)
	}
	if a.changed.IsZero() || left != a.left {
		a.changed = now
	}
	a.left = left
	a.waits = ""
	for _, m := range moves {
		if m.WaitsFor != "" {
			a.waits = fmt.Sprintf("%s, partition %d: %s", m.Stream, m.Partition, m.WaitsFor)
			break
		}
	}
	if a.waits == "" && now.Sub(a.changed) > stillTime {
		a.waits = whyNoProgress(cluster, &left, moves)
	}
	a.samples = append(a.samples, sample{at: now, bytes: left.Bytes})
	for now.Sub(a.samples[0].at) > rateTime {
		a.samples = a.samples[1:]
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
func (a *tracker) status() (done int64, text string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	of := func(first, left uint32, one string) string {
		return fmt.Sprintf("%s of %s", prose.Count(first-min(left, first)), prose.Plural(first, one))
	}
	switch {
	case a.first.Replicas > 0:
		text = of(a.first.Replicas, a.left.Replicas, "replica") + ", " + prose.Size(a.left.Bytes) + " left"
	case a.first.Leaderships > 0:
		text = of(a.first.Leaderships, a.left.Leaderships, "leadership")
	default:
		text = of(a.first.Partitions, a.left.Partitions, "partition")
	}
	begin := a.samples[0]
	end := a.samples[len(a.samples)-1]
	if took := end.at.Sub(begin.at).Seconds(); took > 0 && begin.bytes > end.bytes {
		text += fmt.Sprintf(", %s/s", prose.Size(int64(float64(begin.bytes-end.bytes)/took)))
	}
	if a.waits != "" {
		text += "; " + a.waits
	}
	return max(a.total-a.left.units(), 0), text
}
