package client

import "time"

// A shared client runs inside a node for many callers, and sends the records of a partition in the order in which it has
// taken them. If a stream is at its rate limit, one caller's backlog would delay all others. So the client takes only as
// many bytes as the rate allows in the next rateWindow. Further records wait for the budget, which serves the callers in
// order of arrival, one record at a time.

const (
	// rateWindow is how far ahead of a stream's rate limit a shared client takes records.
	rateWindow = 500 * time.Millisecond
	// outageAfter is how long a stall must last to be more than an election. Then stall.go decides who may wait.
	outageAfter = 3 * time.Second
)

// withinRate reports whether the stream's rate limit lets the producer take n more bytes. Each partition may always use an
// equal share of the window. A busy one may use more, as long as the whole stream stays within the window.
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
