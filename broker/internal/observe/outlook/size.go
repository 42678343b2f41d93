package outlook

import (
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidewire/tidewire/internal/forecast"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const (
	// extraSegments is by how many segment files a log may exceed its size limit: the oldest one, which retention deletes
	// only as a whole, and the active one, which may be a recycled file of full size.
	extraSegments = 2
	// usableShare is the part of the available bytes that a stream gets. The rest is for indexes, and for forecast errors.
	usableShare = .9
)

// fittingSize returns the size limit for each log of a stream with which the disk does not fill within s.Within. It is at
// most 0 if no limit is enough, and infinite if the disk has no such log.
func fittingSize(s *forecast.Space, stream string) float64 {
	// growth is how many bytes the logs add at most: what a disk without free space would lack.
	growth := func(logs ...forecast.Log) float64 { return (&forecast.Space{Logs: logs, Within: s.Within}).Lacks() }
	var others []forecast.Log
	var peaks []float64 // the largest size that each log of the stream would reach
	room := s.Free
	segment := 0.0
	for _, l := range s.Logs {
		if l.Name != stream {
			others = append(others, l)
			continue
		}
		bytes := (&Replica{Held: l.Held}).Bytes()
		room += bytes
		segment = l.Segment
		peaks = append(peaks, bytes+growth(l))
	}
	if len(peaks) == 0 {
		return math.Inf(1)
	}
	room = (room - growth(others...)) * usableShare
	slices.Sort(peaks)
	for len(peaks) > 1 && peaks[0] < room/float64(len(peaks)) { // a quiet partition leaves its share to the others
		room -= peaks[0]
		peaks = peaks[1:]
	}
	return room/float64(len(peaks)) - extraSegments*segment
}

// roundDown rounds bytes down to two digits of a binary unit.
func roundDown(bytes float64) uint64 {
	n := uint64(min(max(bytes, 0), 1<<62))
	unit := uint64(1)
	for n >= 10<<10 {
		n >>= 10
		unit <<= 10
	}
	for n >= 100 {
		n /= 10
		unit *= 10
	}
	return n * unit
}

// SizeLimits returns a size limit for the stream that is filling the node's disk, and one for the largest stream. With
// such a limit, the disk lasts for a week. If the other streams fill it sooner, the limit is for a day or for an hour.
func (r *Report) SizeLimits(filling string) (all []*adminv1.SizeLimit) {
	s := r.space()
	for _, stream := range slices.Compact([]string{filling, largest(s)}) {
		if stream == "" {
			continue
		}
		limit := &adminv1.SizeLimit{Stream: stream}
		for _, within := range []time.Duration{week, 24 * time.Hour, time.Hour} {
			s.Within = within
			limit.Bytes = roundDown(fittingSize(s, stream))
			if limit.Bytes > 0 {
				limit.Lasts = durationpb.New(s.Within)
				break
			}
		}
		all = append(all, limit)
	}
	return all
}

// sizeLimit returns the limit with which a stream fits all disks that fill. With tiered storage it is the local limit,
// which deletes nothing. The assumption is invalid if there is no such limit.
func (w *world) sizeLimit(stream string) *adminv1.Assumption {
	size := math.Inf(1)
	for _, d := range w.disks {
		if d.space != nil && d.full.Likely != forecast.Never {
			size = min(size, fittingSize(d.space, stream))
		}
	}
	k := &adminv1.KeepAssumption{Stream: stream, MaxBytes: roundDown(size)}
	if slices.ContainsFunc(w.Partitions, func(p Partition) bool { return p.Stream == stream && p.Tiered }) {
		k.LocalBytes = k.MaxBytes
		k.MaxBytes = 0
	}
	return &adminv1.Assumption{Keep: k}
}
