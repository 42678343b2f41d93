package consume

import (
	"cmp"
	"errors"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// pumpsAtOnce is how many queues may read at the same time. Each takes up to a few MB while it does.
	pumpsAtOnce = 16
	// pumpRounds is how many frames a queue may send before others get their turn.
	pumpRounds = 16
)

// pump gives out records of a queue, as long as workers have room.
func (cs *Consumers) pump(g *group) {
	p := pumps.Get().(*pump)
	defer pumps.Put(p)
	for more := true; more; {
		cs.pumps <- struct{}{}
		more = p.run(g)
		<-cs.pumps
		p.memory.Release()
		if more && p.large > 0 {
			var err error
			p.memory, err = cs.Memory.LargeOut.Await(cs.Ctx, p.large)
			more = err == nil // otherwise the node stops
		}
	}
	p.large = 0
	p.memory = nil
}

var pumps = sync.Pool{New: func() any { return new(pump) }}

// pump reads records for a queue. It has the buffers that this needs.
type pump struct {
	part    *replica.Partition
	reader  *replica.Reader
	filters []string // of the consumer
	high    uint64   // later records may have to match newer filters
	taken   []consumers.Delivery
	recordFinder

	large  int                 // bytes of the entry that the next run may read
	memory *memory.Reservation // for it

	claimant *Member // the read is for its claims; nil: it is for deliveries
}

// run gives out records for a few rounds. It returns false when the goroutine has to end.
func (p *pump) run(g *group) (more bool) {
	a := g.partition
	p.part = a.part
	p.reader = a.part.Reader(0)
	p.skew = a.consumers.skew()
	defer func() {
		p.reader.Close()
		p.part = nil
		p.reader = nil
		p.claimant = nil
	}()
	for range pumpRounds {
		a.mu.Lock()
		from, ok := p.nextLocked(g)
		a.mu.Unlock()
		if !ok {
			return false
		}
		p.reader.Seek(from)
		p.reader.Allow(p.large)
		chunk, err := p.reader.Next(p.high, replica.ChunkBytes)
		p.large = memory.Needs(err)
		if p.large > 0 {
			a.mu.Lock()
			defer a.mu.Unlock()
			g.passTurnsLocked()
			return true
		}
		end := p.reader.Position()
		if err == nil && end <= from {
			err = errNothing
		}
		if err == nil {
			err = p.look(p.part, p.filters, chunk, from)
		}
		if err != nil {
			if !g.unreadable(err, p.claimant) {
				return false
			}
			continue
		}
		if p.claimant != nil {
			p.checkClaims(g, end)
		} else {
			g.checkTombstones(from)
			p.giveOut(g, from, end, chunk)
		}
		p.memory.Release()
	}
	return true
}

// errNothing stands for a read below the high watermark that did not get on. That should not happen; the queue tries
// again later, and does not spin.
var errNothing = errors.New("there are no records below the high watermark")

// nextLocked returns where to read next. If there is nothing to give out, it notes what will wake the queue, and ends the pump.
func (p *pump) nextLocked(g *group) (from uint64, ok bool) {
	a := g.partition
	for g.checkFiltersLocked(); !g.ended; {
		g.again = false
		p.claimant, from = g.nextClaimLocked()
		if p.claimant != nil {
			p.filters = g.filters
			p.high = a.part.High()
			return from, true
		}
		if g.awaitsWorkersLocked() {
			g.passTurnsLocked()
			g.pumping = false
			return 0, false
		}
		now := nowMs()
		g.queue.Expire(now, &a.commands)
		g.startDeadLettersLocked()
		a.flushLocked()
		for _, m := range g.members {
			m.followDemandLocked()
		}
		if i := slices.IndexFunc(g.members, func(m *Member) bool { return m.tooOld != nil && m.worker.Held() == 0 }); i >= 0 {
			g.members[i].evictLocked(g.members[i].tooOld, false)
			continue
		}
		from, ok := g.queue.Next(now)
		if ok && from < a.part.Start() {
			g.loseDeletedLocked()
			continue
		}
		if ok && from < a.part.High() {
			p.filters = g.filters
			p.high = a.part.High()
			return from, true
		}
		// Advanced looks at caughtUp after the high watermark has risen, so the watermark is read again after caughtUp is set.
		g.setCaughtUp(ok)
		arrived := ok && from < a.part.High()
		if arrived || g.again {
			g.setCaughtUp(false)
			continue
		}
		if wake := g.queue.Wake(); wake != 0 {
			g.wakeAfter(time.Duration(max(wake-now, 1)) * time.Millisecond)
		}
		break
	}
	g.passTurnsLocked()
	for _, m := range g.members {
		if m.polled != nil && !m.waits && len(m.listing.withheld) == 0 {
			m.polled()
			m.polled = nil
		}
	}
	g.pumping = false
	return 0, false
}

// giveOut offers the records of [from, end) to the queue, and sends those that workers get. There are none if the stream
// has not kept them.
func (p *pump) giveOut(g *group, from, end uint64, chunk replica.Chunk) {
	a := g.partition
	p.offer(g, end)
	header := wire.RecordsHeader{Stream: a.part.Stream().ID, Partition: a.part.Number,
		LogStart: a.part.Start(), HighWatermark: a.part.High()}
	for {
		m := p.take(g, consumers.Range{Start: from, End: end})
		if m == nil {
			return
		}
		// Without the lock: loops wait for it.
		to := frameTarget{corr: m.Corr, frameLimit: m.FrameLimit}
		frame, err := p.build(memory.Frame(), to, &header, p.taken, chunk)
		send := false
		a.mu.Lock()
		switch {
		case m.gone:
		case err != nil:
			a.consumers.Log.Error("records of a queue cannot be sent", zap.String("stream", a.part.Stream().Name), zap.Error(err))
			m.evictLocked(err, true)
		default:
			if len(frame) >= memory.LargeBytes {
				m.memory.Release()
				m.memory = a.consumers.Memory.LargeOut.Hold(len(frame))
			}
			m.budget -= int64(len(frame))
			m.posted += len(frame)
			m.pauseLocked()
			if m.Share != nil {
				m.Share.Spend(len(frame), len(p.taken))
				m.followDemandLocked()
			}
			send = !g.withholdLocked(m, frame, uint64(len(p.taken)))
		}
		a.mu.Unlock()
		if send {
			m.Client.Deliver(frame, uint64(len(p.taken)))
		}
	}
}

// offer tells the queue of the records that look has found.
func (p *pump) offer(g *group, end uint64) {
	a := g.partition
	now := nowMs()
	a.mu.Lock()
	defer a.mu.Unlock()
	if g.ended || !slices.Equal(p.filters, g.filters) { // the next round reads them again
		return
	}
	for _, r := range p.records {
		more := g.queue.Offer(r.offset, r.key, now)
		if r.due > now {
			more = g.queue.Delay(r.offset, r.due, r.delay, now)
		}
		if !more {
			end = r.offset + 1
			break
		}
	}
	g.queue.Skip(end, &a.commands)
}

// take gives records of r to a worker, in taken. It returns nil if there are none, or if no worker has room.
func (p *pump) take(g *group, r consumers.Range) *Member {
	g.partition.mu.Lock()
	defer g.partition.mu.Unlock()
	if g.ended || g.awaitsWorkersLocked() {
		return nil
	}
	g.queue.Exist(r, func(offset uint64) bool {
		_, found := slices.BinarySearchFunc(p.records, offset, func(r foundRecord, at uint64) int { return cmp.Compare(r.offset, at) })
		return found
	}, &g.partition.commands)
	now := nowMs()
	for i := 0; p.delays && i < len(p.records); i++ { // one may have stopped waiting for its key since offer
		r := &p.records[i]
		g.queue.Delay(r.offset, r.due, r.delay, now)
	}
	w := g.nextWorkerLocked(now, p.bytes)
	if w == nil {
		g.passTurnsLocked()
		return nil
	}
	m := g.memberOf(w)
	if p.tooOld != nil && !m.Large && len(p.records) > 0 { // the record waits for another worker
		m.tooOld = p.tooOld
		m.pauseLocked()
		g.passTurnsLocked()
		return nil
	}
	w.AtOnce = 0
	if part := m.Meter.Part(len(p.records), p.bytes); part < 1 { // a frame that is large for the client's rate would block its whole team for long
		w.AtOnce = max(1, int(part*float64(len(p.records))))
	}
	w, p.taken = g.queue.Take(r, now, p.taken[:0])
	if w == nil {
		g.passTurnsLocked()
		return nil
	}
	g.countRedeliveriesLocked(p.taken)
	return m
}
