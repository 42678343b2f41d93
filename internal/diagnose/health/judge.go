package health

import (
	"slices"
	"time"
)

// Cause is why a node is sick. The catalog and the admin API have these names.
type Cause string

// The causes. With the first two, a node hangs at present. With the others, it loses much time.
const (
	Silent     Cause = "silent" // its process is frozen, or it has lost its power or its network
	DiskHung   Cause = "disk-hangs"
	Pausing    Cause = "pauses"
	DiskStalls Cause = "disk-stalls"
	Dropouts   Cause = "network-stalls"
)

// Verdict is what Judge says about a node. A node is sick only if a majority of the cluster is far better off.
type Verdict struct {
	Works bool    // it reports, its disk does not hang, and it does not lose far more time than most that report
	Broke bool    // its links have just come back after an outage, during which it kept running
	Hangs Cause   // why it hangs at present: Silent, DiskHung or empty
	Loses Cause   // why it keeps losing time: Pausing, DiskStalls, Dropouts or empty
	Share float64 // the fraction of time that the node loses

	// These make a node slow, but not sick. They can hold for all nodes at once.
	SlowDisk     bool // its syncs are slow in absolute terms
	SlowerDisk   bool // its syncs are far slower than OthersSync
	Starved      bool // it lacks CPU time
	KeepsPausing bool // it is starved, with several long pauses
	StarvedAlone bool // it is starved, and the other nodes are far better off
	Lossy        bool // its mean round trip is far above its shortest
	Far          bool // its round trips are far longer than those between the other nodes

	OthersSync time.Duration // the median sync time of the other nodes, or the shorter of two; 0: not known
	Trip       RoundTrip     // the node's round trip with the shortest mean
	OthersTrip time.Duration // the fastest mean between the other nodes; 0: not known
}

// Sick returns why the node is sick, or "" if it is not.
func (v Verdict) Sick() Cause {
	if v.Loses != "" {
		return v.Loses
	}
	return v.Hangs
}

const (
	// sickShare is how much of its time a sick node loses. One that loses half reaches it in about five seconds.
	sickShare = 0.2
	// FarWorse is the factor between a node and those that are far better off.
	FarWorse = 4

	slowerSync = 10 * time.Millisecond // a disk with faster syncs never counts as SlowerDisk
	// SlowSync is the sync time of a slow disk.
	SlowSync = 100 * time.Millisecond
	// starvedLateness is the lateness of a node that lacks CPU time. Busy nodes have a few milliseconds.
	starvedLateness = 25 * time.Millisecond
	manyPauses      = 3
	// muchJitter is by how much the mean round trip of a lossy or congested network exceeds the shortest.
	muchJitter = 20 * time.Millisecond
	farTrip    = 100 * time.Millisecond
)

// Judge returns the verdict on one node, by comparing its report with those of the others. reports lacks the nodes
// that do not answer, and clusterSize includes them.
func Judge(node uint64, clusterSize int, reports map[uint64]Report) (v Verdict) {
	own, answers := reports[node]
	count := func(agrees func(other Report) bool) (count int) {
		for id, other := range reports {
			if id != node && agrees(other) {
				count++
			}
		}
		return count
	}
	majority := func(agrees func(other Report) bool) bool { return count(agrees) > clusterSize/2 }

	// These say whether another node, with the report r, is far better off than this one.
	pausesLess := func(r Report) bool { return losesMore(own.Paused, r.Paused) }
	// A disk stalls only if its longest stall also stands out from the other node's stalls and ordinary syncs. The
	// share alone could blame one of several disks that are all slow.
	stallsLess := func(r Report) bool {
		return losesMore(own.Stalled, r.Stalled) && own.LongestStall >= max(2*r.LongestStall, FarWorse*r.RecentSync)
	}
	hangsLess := func(r Report) bool {
		return r.DiskHungFor == 0 && own.DiskHungFor >= FarWorse*max(r.LongestStall, r.RecentSync)
	}
	betterOff := max(count(pausesLess), count(stallsLess))
	v.Works = answers && own.DiskHungFor == 0 && 2*betterOff < len(reports)

	switch {
	case majority(func(r Report) bool { return r.Links[node].Silent }):
		v.Hangs = Silent
	case own.DiskHungFor > 0 && majority(hangsLess):
		v.Hangs = DiskHung
	case majority(func(r Report) bool { return r.Links[node].Silent || r.Links[node].Reconnected }):
		// A majority had lost the node, and some of them hear it again.
		v.Broke = true
	}

	switch silent, othersSilent := silences(node, reports); {
	case majority(pausesLess):
		v.Loses = Pausing
		v.Share = own.Paused
	case majority(stallsLess):
		v.Loses = DiskStalls
		v.Share = own.Stalled
	case answers && losesMore(silent, own.Paused) &&
		// A paused process is silent too. So blame the network only if the silences far exceed the node's own pauses,
		// and the links between the other nodes are far better.
		majority(func(r Report) bool { return losesMore(r.Links[node].Lost, othersSilent) }):
		v.Loses = Dropouts
		v.Share = silent
	}
	v.judgeDelays(node, reports)
	v.judgeDisk(node, reports)
	return v
}

// losesMore reports whether a share of lost time is enough to be sick, and far worse than other.
func losesMore(share, other float64) bool { return share >= max(sickShare, FarWorse*other) }

// silences returns the largest share of time in which any node heard nothing from the given node, and the largest such
// share between the other nodes.
func silences(node uint64, reports map[uint64]Report) (own, others float64) {
	for from, r := range reports {
		for to, l := range r.Links {
			if to == node {
				own = max(own, l.Lost)
			} else if from != node {
				others = max(others, l.Lost)
			}
		}
	}
	return own, others
}

// judgeDisk sets OthersSync, SlowDisk and SlowerDisk. It needs Starved, so judgeDelays must run first.
func (v *Verdict) judgeDisk(node uint64, reports map[uint64]Report) {
	var others []time.Duration
	for id, r := range reports {
		if id != node && r.Sync > 0 {
			others = append(others, r.Sync)
		}
	}
	slices.Sort(others)
	if len(others) > 0 {
		v.OthersSync = others[(len(others)-1)/2]
	}
	sync := reports[node].Sync
	if v.Starved { // the time of a sync includes the waits for the CPU
		sync -= FarWorse * reports[node].Lateness
	}
	v.SlowDisk = sync >= SlowSync
	v.SlowerDisk = v.OthersSync > 0 && sync >= max(slowerSync, FarWorse*v.OthersSync)
}

// judgeDelays sets the fields about CPU time and round trips.
func (v *Verdict) judgeDelays(node uint64, reports map[uint64]Report) {
	own := reports[node]
	othersLateness := time.Duration(0)
	for from, r := range reports {
		if from != node {
			othersLateness = max(othersLateness, r.Lateness)
		}
		for to, trip := range r.RoundTrips {
			if from == node && (v.Trip.Mean == 0 || trip.Mean < v.Trip.Mean) {
				v.Trip = trip
			} else if from != node && to != node && (v.OthersTrip == 0 || trip.Mean < v.OthersTrip) {
				v.OthersTrip = trip.Mean
			}
		}
	}
	v.Starved = own.Lateness >= starvedLateness
	v.KeepsPausing = v.Starved && own.Pauses.Count >= manyPauses
	v.StarvedAlone = v.Starved && own.Lateness >= FarWorse*othersLateness
	v.Lossy = v.Trip.Mean >= 2*v.Trip.Least+muchJitter+4*max(own.Lateness, othersLateness) // busy CPUs delay pings too
	v.Far = v.OthersTrip > 0 && v.Trip.Least >= max(farTrip, FarWorse*v.OthersTrip)
}
