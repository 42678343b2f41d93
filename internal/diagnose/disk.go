package diagnose

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/diagnose/health"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/internal/text/units"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const (
	// If the current rates fill a disk within FullSoon, they overrule the learned forecast.
	FullSoon = time.Hour
	// forecastHorizon is how far ahead the forecast of a full disk is reported.
	forecastHorizon = 3 * 24 * time.Hour
	// A warning waits until the current rates have lasted for the time until the disk is full, divided by graceDivisor.
	graceDivisor = 60
	// A node is overloaded if it uses this fraction of its memory for publishes.
	busyMemory = 0.9
)

// examineSpace finds a disk that is full, or will be.
func (s *Snapshot) examineSpace(found *Findings, n *Node) {
	a := n.Activity
	free := prose.Size(n.Disk.GetFreeBytes())
	forecast := a.DiskForecast
	stream := "" // the stream to blame, if any
	var f *Finding
	switch {
	case a.DiskFull:
		f = found.add(LevelProblem, "disk-full", n.About(),
			"The disk of node %d is almost full, so the node stores no records.", n.Id).unsettling()
		if n.DiskFloor > 0 && n.DiskFloor >= n.Disk.GetTotalBytes() {
			f.because("The node must keep %s free, but its entire disk has only %s.",
				prose.Size(n.DiskFloor), prose.Size(n.Disk.GetTotalBytes())).
				do("Lower storage.min-free in its configuration, and have it read that:",
					"config", "reload", "--server", n.Address)
			s.explainWeakened(f, n)
			return
		}
		f.because("%s are free.", free)
		if n.DiskFloor > 0 {
			f.because("The node keeps %s free (storage.min-free).", prose.Size(n.DiskFloor))
		}
		s.explainWeakened(f.because("It continues by itself when there is space."), n)
		if used := s.streamBytes(n); used+n.Disk.GetFreeBytes() >= n.DiskFloor {
			stream = a.LargestStream
			f.mergeable(n, stream, "The disks of %s are almost full, so these nodes store no records.")
		} else {
			f.because("Its streams use only %s, so keeping less of them would not be enough.", prose.Size(used))
		}
	case a.FullAfter != nil && (forecast == nil || a.FullAfter.AsDuration() < FullSoon):
		f = found.add(levelWarning, "disk-filling", n.About(),
			"The disk of node %d is full in %s if the current rate continues.",
			n.Id, prose.Roughly(a.FullAfter.AsDuration())).
			because("The node stores %s/s, and %s are free. It will then refuse publishes.",
				prose.Size(uint64(a.StoredBytes)), free).
			after(max(burstGrace, a.FullAfter.AsDuration()/graceDivisor))
		stream = a.FillingStream
		f.fullAfter = a.FullAfter.AsDuration()
		f.mergeable(n, stream,
			"The disks of %s are filling. The first is full in "+prose.Roughly(f.fullAfter)+" if the current rate continues.")
	case forecast.GetAlarmTime() != nil && forecast.AlarmTime.AsTime().Sub(s.Now) < forecastHorizon:
		at := forecast.FullTime
		will := "will probably be"
		if at == nil {
			at = forecast.AlarmTime
			will = "may be"
		}
		when := prose.When(prose.TimeOf(at.AsTime()), s.Now)
		f = found.add(levelWarning, "disk-filling", n.About(), "The disk of node %d %s full %s.", n.Id, will, when).
			mergeable(n, forecast.Stream, "The disks of %s are filling. The first "+will+" full "+when+".").
			because("%s are free. The node will then refuse publishes.", free).
			do("See the forecast:", "forecast")
		stream = forecast.Stream
		f.fullAfter = forecast.AlarmTime.AsTime().Sub(s.Now)
	default:
		return
	}
	f.do("Enlarge the disk, or remove other files from it.")
	if len(s.Deleted) > 0 {
		f.do("See the deleted streams, whose records stay on disk until they are purged:", "stream", "ls", "--deleted")
	}
	if st := s.Named[stream]; st != nil {
		if a.DiskFull {
			f.because("Stream %s uses most, %s, and %s.", stream, prose.Size(a.LargestBytes), st.keeps())
		} else {
			f.because("Stream %s grows most, and %s.", stream, st.keeps()).
				do("See which clients publish most to it:", "client", "ls", "--stream", stream, "--sort", "publish-bytes")
		}
		s.adviseLimit(f, n, st)
	}
}

// sizeLimit returns the size limit with which a stream fits the disk of n. If another node needs a lower limit, it
// returns that one. It returns nil if n has reported no limit for the stream.
func (s *Snapshot) sizeLimit(n *Node, st *Stream) (least *adminv1.SizeLimit) {
	limitOn := func(n *Node) *adminv1.SizeLimit {
		for _, l := range n.Activity.GetSizeLimits() {
			if l.Stream == st.Name {
				return l
			}
		}
		return nil
	}
	least = limitOn(n)
	for _, other := range s.Nodes {
		if l := limitOn(other); l.GetBytes() > 0 && l.Bytes < least.GetBytes() {
			least = l
		}
	}
	return least
}

// adviseLimit offers the size limit that fits, or says why none helps.
func (s *Snapshot) adviseLimit(f *Finding, n *Node, st *Stream) {
	limit := s.sizeLimit(n, st)
	tiered := st.Tiering.GetAfter().AsDuration() > 0 || st.Tiering.GetLocalBytes() > 0
	flag := "--max-bytes"
	current := st.Retention.GetMaxBytes()
	text := "Keep only as much of each partition as fits%s, which deletes the oldest records:"
	if tiered {
		flag = "--tier-bytes"
		current = st.Tiering.LocalBytes
		text = "Keep only as much of each partition on disk as fits%s. The rest moves to object storage:"
	}
	switch {
	case tiered && slices.ContainsFunc(s.nodesOf(st), func(n *Node) bool { return n.Unmoved != "" }):
		f.because("Its old records cannot move to object storage.")
	case st.Restoring && st.Mirror == nil, !tiered && (st.Sealed || st.KeepsWhenFull):
		f.because("A size limit cannot free any of its space.")
	case limit == nil: // the disk has only just become full
		f.do("See which retention fits:", "forecast")
	case limit.Bytes == 0:
		f.because("No size limit for it is enough: the other streams need room, and each partition needs two segments of %s (storage.segment-bytes).",
			prose.Size(n.Activity.SegmentBytes)).
			do("See which other changes are enough:", "forecast")
		f.common.cause += " without a limit" // the limit of the other nodes does not help this one
	case current > 0 && current <= limit.Bytes:
		f.because("Its size limit fits the disk.")
	default:
		lasts := ""
		if d := limit.Lasts.AsDuration(); d < forecastHorizon {
			lasts = " for " + prose.Duration(d) + " while the other streams grow"
		}
		f.do(fmt.Sprintf(text, lasts), "stream", "edit", operand(st.Name), flag, units.BytesText(int64(limit.Bytes)))
	}
}

// streamBytes returns an upper bound for the bytes that streams use on the disk of n.
func (s *Snapshot) streamBytes(n *Node) (bytes uint64) {
	for _, st := range slices.Concat(s.Streams, s.Hidden) {
		if slices.Contains(st.Activity.Nodes, n.Id) {
			bytes += st.Activity.Bytes
		}
	}
	return bytes
}

// examineSpeed finds a disk that hangs or is slow, and a node that gets more than it can store.
func (s *Snapshot) examineSpeed(found *Findings, n *Node) {
	a := n.Activity
	v := s.verdict(n.Id)
	sync := a.Sync.AsDuration()
	var f *Finding
	switch {
	case n.DiskHangs:
		f = found.add(LevelProblem, "disk-hangs", n.About(),
			"The disk of node %d hangs: a write has been running for %s.",
			n.Id, prose.Roughly(a.WriteAge.AsDuration())).unsettling()
		s.explainWeakened(f.because("The node stores nothing until the write returns."), n)
		f.do(lookAtDisk + " The node continues by itself when the disk does.")
		return
	case v.SlowerDisk:
		f = found.add(levelWarning, "disk-slow", n.About(),
			"The disk of node %d is slow: a sync takes %s, and %s on the other nodes.",
			n.Id, prose.Span(sync), prose.Span(v.OthersSync))
	case v.SlowDisk:
		f = found.add(levelWarning, "disk-slow", n.About(), "The disk of node %d is slow: a sync takes %s.",
			n.Id, prose.Span(sync)).
			mergeable(n, "", "The disks of %s are slow: a sync takes "+prose.Span(health.SlowSync)+" or more.")
	}
	switch {
	case f != nil:
		f.after(burstGrace).
			because("Acknowledgements wait for syncs. The disk may be failing or throttled, or busy with this node or another process.").
			do(lookAtDisk)
		down := slices.IndexFunc(s.Nodes, func(other *Node) bool { return !other.Reachable })
		if v.SlowerDisk && down >= 0 {
			f.do(fmt.Sprintf("Start node %d again. Until then, its partitions have to wait for this disk.",
				s.Nodes[down].Id))
		} else if v.SlowerDisk && n.mayLead() && s.othersCanLead(n) {
			f.do("Let the other nodes lead meanwhile:", "cluster", "drain", n.Id)
		}
	case a.PublishMemory >= busyMemory && !s.outage():
		found.add(levelWarning, "node-overloaded", n.About(), "Node %d gets publishes faster than it can store them.",
			n.Id).after(burstGrace).
			mergeable(n, "", "Publishes arrive faster than %s can store them.").
			because("They fill %.0f%% of the memory for publishes, so publishers have to wait.", 100*a.PublishMemory).
			do("See which streams get most:", "top", "streams").
			do("See which clients publish most:", "client", "ls", "--node", n.Id, "--sort", "publish-bytes")
	}
}

func (s *Snapshot) othersCanLead(n *Node) bool {
	return slices.ContainsFunc(s.Nodes, func(other *Node) bool { return other != n && other.Reachable && !other.Drained })
}

// examineDeleting finds why a node does not free space.
func (s *Snapshot) examineDeleting(found *Findings, n *Node) {
	if n.Activity.CatalogOlder {
		found.add(levelWarning, "catalog-older", n.About(),
			"Node %d deletes nothing, neither by retention nor by purging.", n.Id).
			because("Its catalog of streams is older than its data, for example after a restore.").
			do("Check what the streams keep:", "stream", "ls").
			do("Then remove the file catalog.older from the node's data directory.")
	}
	if _, _, differ := s.clocks(); n.Activity.ClockDistrusted && !differ {
		found.add(levelWarning, "clock-distrusted", n.About(),
			"Node %d deletes no records for their age, and purges no deleted streams.", n.Id).
			mergeable(n, "", "No records are deleted for their age, and no deleted streams are purged, on %s.").
			because("Its clock has jumped, or cannot be confirmed by the clocks of the other nodes. The node continues when the clocks agree and have been steady for a while.").
			do("Correct the clocks if they are wrong.")
	}
}
