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
// healthy cluster. A share is the fraction of about the last ten seconds that was lost.
type Beat struct {
	Paused  float64       `json:"paused,omitempty"`  // the share in which its process did not run
	Stalled float64       `json:"stalled,omitempty"` // the share in which writes waited, and its disk completed no sync
	Longest time.Duration `json:"longest,omitempty"` // of its recent stalls
	// Usual: the time of a sync when it last had work, unless that is negligible.
	Usual     time.Duration   `json:"usual,omitempty"`
	DiskHangs time.Duration   `json:"disk_hangs,omitempty"` // the current stall, if that is far longer than usual
	Links     map[uint64]Link `json:"links,omitempty"`      // by the other node
	Stopping  bool            `json:"stopping,omitempty"`   // it has begun to stop, which is no sickness
}

// IsZero reports whether the node has nothing to report.
func (b Beat) IsZero() bool {
	return b.Paused == 0 && b.Stalled == 0 && b.Longest == 0 && b.Usual == 0 && b.DiskHangs == 0 && len(b.Links) == 0 &&
		!b.Stopping
}

// Link is what a node reports about the times in which it heard nothing from another node.
type Link struct {
	Silent bool    `json:"silent,omitempty"` // the current silence is far longer than usual
	Broke  bool    `json:"broke,omitempty"`  // the link has just come back after a while, and the node has not restarted
	Lost   float64 `json:"lost,omitempty"`   // the share of time that was lost in silences
}

// Report is all that Judge knows of a node. Only Beat decides whether it is sick.
type Report struct {
	Beat
	Sync       time.Duration // the usual time of a sync; 0: not known
	Lateness   time.Duration // how long a request has waited for the process, on average in the last minute
	Pauses     Pauses
	RoundTrips map[uint64]RoundTrip // by the other node
}

// RoundTrip is how long the pings between two nodes have taken in about the last 15 seconds.
type RoundTrip struct {
	Least time.Duration `json:"least"`
	Mean  time.Duration `json:"mean"`
}

// longPause is far longer than the period of a CPU quota.
const longPause = 500 * time.Millisecond

// Pauses are the times in the last minute in which a process did not run for at least longPause.
type Pauses struct {
	Count   int           `json:"count,omitempty"`
	Longest time.Duration `json:"longest,omitempty"`
}
