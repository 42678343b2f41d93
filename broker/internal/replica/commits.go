package replica

import (
	"sync"
	"sync/atomic"
	"time"
)

// Commits remembers when the last commits of a partition happened, so that a reader can ask which records were
// committed before some moment. These times are in nanoseconds, so they are more precise than the timestamps of the
// records.
type Commits struct {
	started atomic.Bool // Partition.Raft is set; Raft applies old entries before that

	mu   sync.Mutex
	last []commit // a ring buffer of up to maxCommits
	next int      // the position in last that the next commit overwrites
}

// commit is the time of a commit, in Unix nanoseconds, and the high watermark after it.
type commit struct {
	ns   int64
	high uint64
}

const maxCommits = 64

func (c *Commits) note(now time.Time, high uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.last) < maxCommits {
		c.last = append(c.last, commit{})
	}
	c.last[c.next] = commit{ns: now.UnixNano(), high: high}
	c.next = (c.next + 1) % maxCommits
}

// Before returns an offset below which all records were committed before t, or 0 if it remembers no such commit.
func (c *Commits) Before(t time.Time) (high uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, one := range c.last {
		if time.Unix(0, one.ns).Before(t) {
			high = max(high, one.high)
		}
	}
	return high
}
