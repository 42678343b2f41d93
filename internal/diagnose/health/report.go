// Package health decides which nodes are sick. Leadership, the Go client's reads, tidewire why and the autopilot all
// follow its verdicts. It does no I/O and reads no clock.
//
//	observer.go   each node measures its process, its disk and its links, and sends the others a Beat
//	judge.go      Judge compares the reports of all nodes
//	probation.go  Review keeps a node that was sick from leading for a while
//
// A verdict changes only when elections begin and which replica a client reads. Safety depends on neither.
package health

import "time"

// Beat is the heartbeat that a node sends to the others about five times a second. It is zero for a healthy node in a
// healthy cluster.
//
// A node can lose time in three ways: in a pause its process does not run, in a stall its writes wait while its disk
// completes no sync, and in a silence it hears nothing from another node. It reports each as a share: the fraction of
// about the last ten seconds, from 0 to 1.
type Beat struct {
	// Paused is the share of time that the node has lost in pauses.
	Paused float64 `json:"paused,omitempty"`
	// Stalled is the share of time that the node has lost in stalls.
	Stalled float64 `json:"stalled,omitempty"`
	// LongestStall is the length of the longest recent stall.
	LongestStall time.Duration `json:"longest,omitempty"`
	// RecentSync is a slowly decaying maximum of Report.Sync, so it keeps its value while the disk is idle. It is 0 for
	// a fast disk. Judge compares the stalls of other nodes with it.
	RecentSync time.Duration `json:"usual,omitempty"`
	// DiskHungFor is the length of the current stall if that is far longer than a usual sync, and otherwise 0.
	DiskHungFor time.Duration `json:"disk_hangs,omitempty"`
	// Links has the links with something to report, by the ID of the other node.
	Links map[uint64]Link `json:"links,omitempty"`
	// Stopping says that the node has begun to shut down, which does not count as sick.
	Stopping bool `json:"stopping,omitempty"`
}

// IsZero reports whether the node has nothing to report.
func (b Beat) IsZero() bool {
	diskFine := b.Stalled == 0 && b.LongestStall == 0 && b.RecentSync == 0 && b.DiskHungFor == 0
	return b.Paused == 0 && diskFine && len(b.Links) == 0 && !b.Stopping
}

// Link is what a node reports about its connection to another node.
type Link struct {
	// Silent says that the current silence is far longer than usual.
	Silent bool `json:"silent,omitempty"`
	// Reconnected says that the link was down and has just come back, although the other node has not restarted.
	Reconnected bool `json:"broke,omitempty"`
	// Lost is the share of time that was lost in silences.
	Lost float64 `json:"lost,omitempty"`
}

// Report is all that Judge knows of a node. Beat alone decides whether the node is sick. The other fields show whether
// it is slow.
type Report struct {
	Beat
	Sync       time.Duration        // how long a sync usually takes at present; 0: not known
	Lateness   time.Duration        // how long a request has waited for the process to run, on average in the last minute
	Pauses     Pauses               // the long pauses in the last minute
	RoundTrips map[uint64]RoundTrip // by the ID of the other node
}

// RoundTrip is how long the pings between two nodes have taken in about the last 15 seconds.
type RoundTrip struct {
	Least time.Duration `json:"least"`
	Mean  time.Duration `json:"mean"`
}

// longPause is the shortest pause that Pauses counts. It is far longer than the period of a CPU quota, so ordinary
// throttling does not count.
const longPause = 500 * time.Millisecond

// Pauses describes the times in the last minute in which a process did not run: how many lasted for at least longPause,
// and the length of the longest.
type Pauses struct {
	Count   int           `json:"count,omitempty"`
	Longest time.Duration `json:"longest,omitempty"`
}
