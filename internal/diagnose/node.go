package diagnose

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const (
	// A disk is slow if its syncs take slowSync. It is also slow if they take noticeableSync, and slowerSync times as long as on the other nodes.
	slowSync       = 100 * time.Millisecond
	noticeableSync = 10 * time.Millisecond
	slowerSync     = 4

	hangingWrite = 5 * time.Second // a node is not ready after this time
	fullSoon     = time.Hour       // within this time, the present rates count more than a forecast
	fullLater    = 3 * 24 * time.Hour
	busyMemory   = 0.9 // part of the memory for publishes
)

var nodeChecks = []string{
	"nodes: they answer, have all records, and lead a fair share of the partitions",
	"disks: free space, when they are full, and how long syncs take",
}

// About is the name by which findings refer to the node.
func (n *Node) About() string { return fmt.Sprintf("node %d", n.Id) }

// describe says what the node does at present.
func (n *Node) describe() string {
	if !n.Reachable {
		return n.Address + " does not answer"
	}
	said := fmt.Sprintf("%s leads %s of its %s", n.Address, prose.Count(n.Leads), prose.Plural(n.Partitions, "partition"))
	if a := n.Activity; a != nil {
		said += fmt.Sprintf(", stores %s/s", prose.Size(uint64(a.StoredBytes)))
		if a.Sync != nil {
			said += ", syncs in " + prose.Span(a.Sync.AsDuration())
		}
	}
	if n.Disk != nil {
		said += fmt.Sprintf(", and has %s free", prose.Size(n.Disk.FreeBytes))
	}
	return said
}

// examineCluster adds the problems that belong to no single node or stream.
func (s *Snapshot) examineCluster(found *findings) {
	for _, p := range s.Problems {
		level := levelWarning
		switch p.Kind {
		case "node-down", "node-behind", "streams-stopped", "streams-electing":
			continue // examineNode and examineStream say more about them
		case "no-quorum":
			level = LevelProblem
		}
		what, rest := firstSentence(p.Text)
		found.add(level, p.Kind, "cluster", "%s", what).because("%s", rest).do("See the state of all nodes:", "cluster", "status")
	}
}

func firstSentence(text string) (first, rest string) {
	if first, rest, ok := strings.Cut(text, ". "); ok {
		return first + ".", rest
	}
	return text, ""
}

// examineNode adds what is wrong with a node.
func (s *Snapshot) examineNode(found *findings, n *Node) {
	for _, p := range s.Problems {
		if p.Node != n.Id {
			continue
		}
		what, rest := firstSentence(p.Text)
		switch p.Kind {
		case "node-down":
			s.explainDown(found.add(LevelProblem, p.Kind, n.About(), "%s", what), n, rest)
		case "node-behind":
			found.add(levelWarning, p.Kind, n.About(), "%s", what).because("%s", rest).do("Wait until it has caught up:", "cluster", "status", "--wait", "1h")
		}
	}
	if !n.Reachable {
		return
	}
	s.examineLeads(found, n)
	if n.Activity == nil {
		found.add(levelNote, "node-unmeasured", n.About(), "Node %d did not say what it does, so its disk and its readers were not checked.", n.Id).
			because("It runs an older version, or was slow to answer.").do("See the versions of the nodes:", "cluster", "status", "-o", "wide")
		return
	}
	s.examineSpeed(found, n)
	s.examineSpace(found, n)
	examineDeleting(found, n)
}

// explainDown says what depends on a node that does not answer. advice is that of the cluster.
func (s *Snapshot) explainDown(f *Finding, n *Node, advice string) {
	var stopped, weakened []string
	for _, st := range s.Streams {
		switch {
		case !slices.Contains(st.Activity.Nodes, n.Id):
		case len(st.Activity.Stopped) > 0:
			stopped = append(stopped, st.Name)
		default:
			weakened = append(weakened, st.Name)
		}
	}
	f.because("The node is stopped, hangs, or is cut off from the node that was asked.")
	if len(stopped) > 0 {
		f.because("These streams have partitions that take no publishes: %s.", prose.SomeNames(stopped))
	}
	if len(weakened) > 0 {
		f.because("These streams work with fewer replicas: %s.", prose.SomeNames(weakened))
	}
	f.do("Ask the node itself:", "health", "--server", n.Address).do(advice)
}

// examineLeads finds a node that leads nothing, or much more than its share.
func (s *Snapshot) examineLeads(found *findings, n *Node) {
	if n.Drained && !n.Removing {
		found.add(levelNote, "node-drained", n.About(), "Node %d is drained, so it leads nothing and gets no new replicas.", n.Id).
			do("When its maintenance is over:", "cluster", "undrain", n.Id)
	}
	leads, leaders := 0, 0
	for _, other := range s.Nodes {
		if other.Reachable && !other.Drained && !other.Removing {
			leads, leaders = leads+int(other.Leads), leaders+1
		}
	}
	if leaders > 1 && int(n.Leads) > leads*3/(2*leaders)+2 {
		found.add(levelNote, "node-leads-much", n.About(), "Node %d leads %s of %s.", n.Id, prose.Count(n.Leads), prose.Plural(leads, "partition")).
			because("A leader takes all publishes of its partitions, and serves their consumers.").do("Spread the work:", "cluster", "rebalance")
	}
}

// examineSpace finds a disk that is full, or will be.
func (s *Snapshot) examineSpace(found *findings, n *Node) {
	a, free := n.Activity, prose.Size(n.Disk.GetFreeBytes())
	forecast, stream := a.DiskForecast, ""
	var f *Finding
	switch {
	case a.DiskFull:
		f = found.add(LevelProblem, "disk-full", n.About(), "The disk of node %d is almost full, so the node refuses publishes.", n.Id).
			because("%s are free. Publishing continues by itself when there is space.", free)
		stream = a.LargestStream
	case a.FullAfter != nil && (forecast == nil || a.FullAfter.AsDuration() < fullSoon):
		f = found.add(levelWarning, "disk-filling", n.About(), "The disk of node %d is full in %s if the present rate goes on.", n.Id, prose.Roughly(a.FullAfter.AsDuration())).
			because("The node stores %s/s, and %s are free. It will then refuse publishes.", prose.Size(uint64(a.StoredBytes)), free)
		stream = a.FillingStream
	case forecast.GetAlarmTime() != nil && forecast.AlarmTime.AsTime().Sub(s.Now) < fullLater:
		at, will := forecast.FullTime, "will probably be"
		if at == nil {
			at, will = forecast.AlarmTime, "may be"
		}
		f = found.add(levelWarning, "disk-filling", n.About(), "The disk of node %d %s full %s.", n.Id, will, prose.When(prose.TimeOf(at.AsTime()), s.Now)).
			because("%s are free. The node will then refuse publishes.", free).do("See the forecast:", "forecast")
		stream = forecast.Stream
	default:
		return
	}
	if st := s.Named[stream]; st != nil {
		if a.DiskFull {
			f.because("Stream %s uses most, %s, and %s.", stream, prose.Size(a.LargestBytes), st.keeps())
		} else {
			f.because("Stream %s grows most, and %s.", stream, st.keeps())
		}
		f.do("Keep less of the stream, which deletes its oldest records:", "stream", "edit", stream, "--max-bytes", "SIZE")
	}
	if len(s.Deleted) > 0 {
		f.do("See the deleted streams, whose records stay on disk until they are purged:", "stream", "ls", "--deleted")
	}
	f.do("Enlarge the disk, or remove other files from it.")
}

// othersSync is the median of the sync times of the other nodes, or the shorter of two. It is 0 if none is known.
func (s *Snapshot) othersSync(n *Node) time.Duration {
	var all []time.Duration
	for _, other := range s.Nodes {
		if other != n && other.Activity.GetSync() != nil {
			all = append(all, other.Activity.Sync.AsDuration())
		}
	}
	if len(all) == 0 {
		return 0
	}
	slices.Sort(all)
	return all[(len(all)-1)/2]
}

// examineSpeed finds a disk that hangs or is slow, and a node that gets more than it can store.
func (s *Snapshot) examineSpeed(found *findings, n *Node) {
	a := n.Activity
	sync, others := a.Sync.AsDuration(), s.othersSync(n)
	slower := others > 0 && sync >= noticeableSync && sync >= slowerSync*others
	var f *Finding
	switch {
	case a.WriteAge.AsDuration() > hangingWrite:
		f = found.add(LevelProblem, "disk-hangs", n.About(), "The disk of node %d hangs: a write has been running for %s.", n.Id, prose.Roughly(a.WriteAge.AsDuration()))
	case slower:
		f = found.add(levelWarning, "disk-slow", n.About(), "The disk of node %d is slow: a sync takes %s, and %s on the other nodes.", n.Id, prose.Span(sync), prose.Span(others))
	case sync >= slowSync:
		f = found.add(levelWarning, "disk-slow", n.About(), "The disk of node %d is slow: a sync takes %s.", n.Id, prose.Span(sync))
	}
	if f != nil {
		f.because("Acknowledgements wait for syncs. The disk may be failing or throttled, or busy with this node or another program.").
			do("Look at the disk on the node's machine, for example with iostat -x 1 and dmesg.")
		if lost := slices.IndexFunc(s.Nodes, func(other *Node) bool { return !other.Reachable }); slower && lost >= 0 {
			f.do(fmt.Sprintf("Start node %d again. Until then, its partitions have to wait for this disk.", s.Nodes[lost].Id))
		} else if slower && !n.Drained && s.othersCanLead(n) {
			f.do("Let the other nodes lead meanwhile:", "cluster", "drain", n.Id)
		}
	}
	if a.PublishMemory >= busyMemory {
		found.add(levelWarning, "node-overloaded", n.About(), "Node %d gets publishes faster than it can store them.", n.Id).
			because("They fill %.0f%% of the memory for publishes, so publishers have to wait.", 100*a.PublishMemory).
			do("See which streams get most:", "top", "streams")
	}
}

func (s *Snapshot) othersCanLead(n *Node) bool {
	return slices.ContainsFunc(s.Nodes, func(other *Node) bool { return other != n && other.Reachable && !other.Drained })
}

// examineDeleting finds why a node does not free space.
func examineDeleting(found *findings, n *Node) {
	if n.Activity.CatalogOlder {
		found.add(levelWarning, "catalog-older", n.About(), "Node %d deletes nothing, neither by retention nor by purging.", n.Id).
			because("Its catalog of streams is older than its data, for example after a restore.").
			do("Check what the streams keep:", "stream", "ls").do("Then remove the file catalog.older from the node's data directory.")
	}
	if n.Activity.ClockDistrusted {
		found.add(levelWarning, "clock-distrusted", n.About(), "Node %d deletes no records for their age, and purges no deleted streams.", n.Id).
			because("Its clock has jumped, or cannot be confirmed by the clocks of the other nodes. The node goes on when the clocks agree and have been steady for a while.").
			do("Correct the clocks if they are wrong.")
	}
}

// examineDeleted adds a deleted stream, which still uses space.
func (s *Snapshot) examineDeleted(found *findings, st *adminv1.Stream) *Finding {
	f := found.add(levelNote, "stream-deleted", "stream "+st.Name, "Stream %s (#%d) was deleted %s ago, and its records are still on disk.", st.Name, st.Id,
		prose.Roughly(max(s.Now.Sub(st.DeleteTime.AsTime()), 0)))
	if st.DeletedBytes > 0 {
		f.because("They use %s on the node that was asked.", prose.Size(st.DeletedBytes))
	}
	return f.because("Nobody can publish to it or read it. It is purged %s.", prose.When(prose.TimeOf(st.PurgeTime.AsTime()), s.Now)).
		do("Bring it back:", "stream", "undelete", "--id", st.Id).do("Free the space now, which cannot be undone:", "stream", "purge", "--id", st.Id)
}
