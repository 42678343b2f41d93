package catalog

import "time"

// Observations are the input of the autopilot: the measured health of a cluster at one time, and the limits by which
// the autopilot acts. They must not be changed after Continue.
type Observations struct {
	Time    time.Time
	Nodes   map[uint64]Observed
	Stopped map[uint64]bool // the groups that cannot commit
	Mixed   bool            // the nodes run different versions
	Limits

	Rates map[uint64]float64 // bytes a second that clients publish, by group
	// Throttled has, by the id of the stream, when a rate limit last made a publisher wait. Continue adds earlier
	// times.
	Throttled map[uint64]time.Time

	// Continue sets these times.
	began    time.Time // since when the observations have had no gap
	returned time.Time // when a node that was down last began to answer
}

// Limits are the settings of the autopilot.
type Limits struct {
	DownAfter time.Duration // a node that is down for so long loses its replicas
	SlowAfter time.Duration // a disk that is slow for so long loses its leaderships
	LiftAfter time.Duration // a stream that stays below its rate limit for so long loses it
	Fill      float64       // a disk is too full above this part of its capacity
	MoveRate  int64         // bytes a second that a new replica gets; 0 or less: not known

	SegmentBytes int64 // the size of the largest segment, by which a partition can exceed its retention
}

// Health is the condition of a node.
type Health uint8

// The values of Health.
const (
	Unknown Health = iota // for example, only some nodes reach it
	Well
	Slow // its disk is slow
	Down
)

// Observed is what is known of one node.
type Observed struct {
	Health Health
	Since  time.Time // from when on all observations have had this Health; Continue sets it
	Hangs  bool      // it is Down because its disk hangs
	Votes  bool      // in the catalog

	// Used and Capacity are bytes of the disk. Capacity leaves out what the node keeps free; 0: not known.
	Used, Capacity int64
	Full           bool             // the node refuses publishes
	FullAfter      time.Duration    // the forecast time until the disk is full; 0: not soon, or not known
	Filling        uint64           // the id of the stream that grows most until then, at the present rates; 0: not known
	Replicas       map[uint64]int64 // bytes, by group
}

// answers reports whether all nodes reach the node.
func (n Observed) answers() bool { return n.Health == Well || n.Health == Slow }

// staleAfter is the age from which on observations count as unknown.
const staleAfter = 2 * time.Minute

// fresh reports whether the observations may guide a decision. o may be nil.
func (o *Observations) fresh(now time.Time) bool {
	return o != nil && now.Sub(o.Time).Abs() <= staleAfter
}

// Continue carries over what the previous observations knew, above all since when each node has had its health. If
// they are nil or stale, all durations start again at o.Time.
func (o *Observations) Continue(before *Observations) {
	if !before.fresh(o.Time) {
		before = &Observations{began: o.Time}
	}
	o.returned = before.returned
	o.began = before.began
	// Keep the latest wait of each stream. A wait older than LiftAfter cannot keep a limit in place, so it is dropped.
	for id, at := range before.Throttled {
		if at.After(o.Throttled[id]) && o.Time.Sub(at) < o.LiftAfter {
			if o.Throttled == nil {
				o.Throttled = make(map[uint64]time.Time)
			}
			o.Throttled[id] = at
		}
	}
	for id, n := range o.Nodes {
		n.Since = o.Time
		switch old, known := before.Nodes[id]; {
		case known && old.Health == n.Health:
			n.Since = old.Since
		case old.Health == Down: // the node was down, and is not any more
			o.returned = o.Time
		}
		o.Nodes[id] = n
	}
}

// unthrottled returns for how long no publisher of a stream is known to have waited for its rate limit.
func (o *Observations) unthrottled(stream uint64) time.Duration {
	return min(o.Time.Sub(o.Throttled[stream]), o.Time.Sub(o.began))
}

// lasted returns for how long a node has had the health h. The result is negative if it has another one.
func (o *Observations) lasted(node uint64, h Health) time.Duration {
	if n := o.Nodes[node]; n.Health == h {
		return o.Time.Sub(n.Since)
	}
	return -1
}
