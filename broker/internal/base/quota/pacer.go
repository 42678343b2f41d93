package quota

import (
	"context"
	"sync"
	"sync/atomic"
)

// Pacer slows a connection down to the rates at which its client may read. It is for a front end that cannot hold back the sources of messages. The front end
// tells it of each record that it queues for the client. The zero value with Ctx is ready.
type Pacer struct {
	Ctx   context.Context
	Meter atomic.Pointer[Meter]

	mu             sync.Mutex // guards the fields below
	records, bytes int        // queued, and not charged yet
}

// Queued notes a record that the front end is going to write.
func (p *Pacer) Queued(bytes int) {
	if len(p.Meter.Load().Tabs()) > 0 {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.records, p.bytes = p.records+1, p.bytes+bytes
	}
}

// Full reports whether more records are queued than the client should read at once.
func (p *Pacer) Full() bool {
	m := p.Meter.Load()
	if len(m.Tabs()) == 0 {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return m.Part(p.records, p.bytes) < 1
}

// Next returns how many of the next bytes the front end may write: at least one, and up to most. all is how many wait, with the records and what the protocol
// puts around them. It waits only while records are queued; see Meter.Await for waiting.
func (p *Pacer) Next(most, all int, waiting func()) int {
	m := p.Meter.Load()
	most, records, bytes := p.take(m, most, all)
	if records > 0 || bytes > 0 {
		_ = m.Await(p.Ctx, Read, waiting) // a node that stops sends the rest at once
		m.Charge(Read, records, bytes)
	}
	return most
}

// leastPart is up to which size a Pacer does not split a record.
const leastPart = 1 << 10

// take returns how many of most bytes fit the rates, and the part of the queued records that is in them, as if all records had the same size.
func (p *Pacer) take(m *Meter, most, all int) (fit, records, bytes int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.records == 0 {
		return most, 0, 0
	}
	fit = min(most, max(int(m.Part(p.records, p.bytes)*float64(all)), min(all/p.records+1, leastPart)))
	records, bytes = p.records*fit/all, p.bytes*fit/all
	p.records, p.bytes = p.records-records, p.bytes-bytes
	return fit, records, bytes
}
