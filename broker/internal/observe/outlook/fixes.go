package outlook

import (
	"context"
	"math"
	"slices"
	"sort"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidewire/tidewire/internal/forecast"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// maxMoreNodes is how many nodes a fix adds at most.
const maxMoreNodes = 16

// fixes returns the smallest changes with which no disk is expected to fill: larger disks, more nodes, or a shorter
// retention of one stream. size is a size limit for a stream that has the same effect, or nil. fixes tests each change by
// simulating it as one more assumption after the given ones. The disks must have been simulated.
func (w *world) fixes(
	ctx context.Context, given []*adminv1.Assumption, hidden func(string) bool,
) (all []*adminv1.Fix, size *adminv1.Fix) {
	var larger []*adminv1.Assumption
	var first *disk
	for _, d := range w.disks {
		if d.space == nil || d.full.Likely == forecast.Never {
			continue
		}
		larger = append(larger, &adminv1.Assumption{AddDisk: &adminv1.DiskAssumption{
			Node:  d.ID,
			Bytes: roundUp(d.space.Lacks()),
		}})
		if first == nil || d.full.Likely < first.full.Likely {
			first = d
		}
	}
	if first == nil {
		return nil, nil
	}
	all = append(all, &adminv1.Fix{Assumptions: larger})
	// fits reports whether all disks suffice with one more assumption.
	fits := func(more *adminv1.Assumption) bool {
		a, err := w.assume(append(slices.Clip(given), more), hidden)
		if err != nil || ctx.Err() != nil {
			return false
		}
		moved := w.moved
		if more.AddNodes > 0 {
			moved = w.Place(a.lost, a.added)
		}
		return !slices.ContainsFunc(w.world(a, moved).disks, func(d *disk) bool {
			return d.space != nil && d.space.Lacks() > 0
		})
	}
	for n := range uint32(maxMoreNodes) {
		more := &adminv1.Assumption{AddNodes: n + 1}
		if fits(more) {
			all = append(all, &adminv1.Fix{Assumptions: []*adminv1.Assumption{more}})
			break
		}
	}
	// The candidates for a limit are the stream that fills the first disk, and the largest stream on that disk.
	streams := slices.Compact([]string{first.full.Stream, largest(first.space)})
	for _, stream := range streams {
		if limit := w.sizeLimit(stream); fits(limit) {
			size = &adminv1.Fix{Assumptions: []*adminv1.Assumption{limit}}
			break
		}
	}
	for _, stream := range streams {
		keep := func(i int) *adminv1.Assumption {
			return &adminv1.Assumption{Keep: &adminv1.KeepAssumption{Stream: stream, MaxAge: durationpb.New(roundAges[i])}}
		}
		// Find the longest retention that fits: the one before the first that does not.
		if n := sort.Search(len(roundAges), func(i int) bool { return !fits(keep(i)) }); n > 0 {
			all = append(all, &adminv1.Fix{Assumptions: []*adminv1.Assumption{keep(n - 1)}})
			break
		}
	}
	return all, size
}

// largest returns the name of the stream whose logs hold the most bytes on a disk.
func largest(s *forecast.Space) (name string) {
	bytes := make(map[string]float64)
	for _, l := range s.Logs {
		for _, a := range l.Held {
			bytes[l.Name] += a.Bytes
		}
		if bytes[l.Name] > bytes[name] {
			name = l.Name
		}
	}
	return name
}

// roundUp rounds bytes up to whole MiB, and from 10 GiB on to whole GiB.
func roundUp(bytes float64) uint64 {
	unit := float64(1 << 20)
	if bytes >= 10<<30 {
		unit = 1 << 30
	}
	return uint64(min(math.Ceil(bytes/unit)*unit, 1<<63))
}

// roundAges are the limits of age that a fix may name, in rising order: whole minutes, hours or days.
var roundAges = func() (all []time.Duration) {
	for age := time.Minute; age <= year; {
		all = append(all, age)
		switch {
		case age < 2*time.Hour:
			age += time.Minute
		case age < 72*time.Hour:
			age += time.Hour
		default:
			age += 24 * time.Hour
		}
	}
	return all
}()
