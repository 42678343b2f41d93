package quota

import (
	"context"
	"sync"
	"sync/atomic"
)

// Pacer throttles the writes to a connection to the read rates of its client's quotas. It is for a front end that
// cannot pause the sources of its messages. The front end calls Queued for each record that it queues for the client,
// and Next before each write. Only Ctx has to be set.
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
		p.records++
		p.bytes += bytes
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

// Next returns how many of the queued bytes the front end may write now: at least one, and up to most. all is the
// number of queued bytes, including the protocol's framing. Next waits for the quota only if records are queued; see
// Meter.Await for the argument waiting.
func (p *Pacer) Next(most, all int, waiting func()) int {
	m := p.Meter.Load()
	most, records, bytes := p.take(m, most, all)
	if records > 0 || bytes > 0 {
		_ = m.Await(p.Ctx, Read, waiting) // a node that stops sends the rest at once
		m.Charge(Read, records, bytes)
	}
	return most
}

// leastPart is the size up to which a Pacer does not split a record.
const leastPart = 1 << 10

// take returns how many of most bytes fit the rates. It removes the records and record bytes in that part from the
// queued ones, and returns them. It assumes that all records have the same size.
func (p *Pacer) take(m *Meter, most, all int) (fit, records, bytes int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.records == 0 {
		return most, 0, 0
	}
	allowed := int(m.Part(p.records, p.bytes) * float64(all))
	oneRecord := min(all/p.records+1, leastPart)
	fit = min(most, max(allowed, oneRecord))
	records = p.records * fit / all
	bytes = p.bytes * fit / all
	p.records -= records
	p.bytes -= bytes
	return fit, records, bytes
}
