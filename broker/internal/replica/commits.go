package replica

import (
	"sync"
	"sync/atomic"
	"time"
)

// Commits has the times of the last commits of a partition, which are finer than those of its records.
type Commits struct {
	started atomic.Bool // Partition.Raft is set; Raft applies old entries before that

	mu   sync.Mutex
	last []commit // a ring
	next int
}

type commit struct {
	ns   int64
	high uint64
}

const mostCommits = 64

func (c *Commits) note(now time.Time, high uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.last) < mostCommits {
		c.last = append(c.last, commit{})
	}
	c.last[c.next] = commit{now.UnixNano(), high}
	c.next = (c.next + 1) % mostCommits
}

// Before returns an offset below which all records were committed before a time; 0 if it knows none.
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
