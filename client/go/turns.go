package client

import "time"

// A shared client sends the records of a partition in the order in which it has taken them. At the rate limit of a
// stream, one caller's backlog would so delay all others. So it takes only what the rate pays for soon. The other records
// wait for the budget, which serves one record of each caller in turn.

const (
	// rateWindow is the time of a stream's rate for which a shared client takes records.
	rateWindow = 500 * time.Millisecond
	// outageAfter is when a stall is more than an election. From then on, the rules of stall.go decide who may wait.
	outageAfter = 3 * time.Second
)

// withinRate reports whether the rate limit of the stream lets the producer take n more bytes. A hot partition may use
// the whole window, and the others always have an equal part.
func (p *producer) withinRate(n int64) bool {
	shared := p.c.shared
	if shared == nil || shared.RateLimit == nil {
		return true
	}
	own := p.share.used.Load()
	limit := shared.RateLimit(p.stream.id)
	if own == 0 || limit == 0 {
		return true
	}
	if s := p.stall.Load(); s != nil && time.Since(s.since) >= outageAfter {
		return true
	}
	producers := *p.stream.producers.Load()
	window := float64(limit) * rateWindow.Seconds()
	if float64(own+n)*float64(len(producers)) <= window {
		return true
	}
	all := n
	for _, other := range producers {
		all += other.share.used.Load()
	}
	return float64(all) <= window
}
