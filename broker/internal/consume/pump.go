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
	// pumpRounds is how many chunks a queue may read before other queues get their turn.
	pumpRounds = 16
)

// pump is the goroutine that delivers the records of a queue, as long as its workers have room.
func (cs *Consumers) pump(g *group) {
	p := pumps.Get().(*pump)
	defer pumps.Put(p)
	for more := true; more; {
		cs.pumpSlots <- struct{}{}
		more = p.run(g)
		<-cs.pumpSlots
		p.memory.Release()
		if more && p.largeEntryBytes > 0 {
			var err error
			p.memory, err = cs.Memory.LargeOut.Await(cs.Ctx, p.largeEntryBytes)
			more = err == nil // otherwise the node stops
		}
	}
	p.largeEntryBytes = 0
	p.memory = nil
}

var pumps = sync.Pool{New: func() any { return new(pump) }}

// pump reads records from the log for a queue, and sends them to the workers. Pumps are pooled for their buffers.
type pump struct {
	part    *replica.Partition
	reader  *replica.Reader
	filters []string             // of the consumer
	high    uint64               // the high watermark when filters was read; later records may need newer filters
	taken   []consumers.Delivery // the records that the last take has assigned to a worker
	recordFinder

	largeEntryBytes int                 // the size of a large entry at which the last read has stopped, or 0
	memory          *memory.Reservation // for that entry

	claimant *Member // the read is for its claims; nil: it is for deliveries
}

// run delivers records for up to pumpRounds rounds. Each round reads one chunk of the log, and either delivers its
// records or checks a worker's claims against them. run stops early at an entry that is too large to read without
// reserved memory. It returns false when the goroutine has to end.
func (p *pump) run(g *group) (more bool) {
	a := g.partition
	p.part = a.part
	p.reader = a.part.Reader(0)
	p.skew = a.node.skew()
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
		p.reader.Allow(p.largeEntryBytes)
		chunk, err := p.reader.Next(p.high, replica.ChunkBytes)
		p.largeEntryBytes = memory.Needs(err)
		if p.largeEntryBytes > 0 { // Consumers.pump waits for the memory, and calls run again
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
			err = p.find(p.part, p.filters, chunk, from)
		}
		if err != nil {
			if !g.handleReadError(err, p.claimant) {
				return false
			}
			continue
		}
		if p.claimant != nil {
			p.checkClaims(g, end)
		} else {
			g.checkTombstones(from)
			p.deliver(g, from, end, chunk)
		}
		p.memory.Release()
	}
	return true
}

// errNothing is the error of a read below the high watermark that made no progress. That should not happen; with this
// error, the queue tries again later instead of spinning.
var errNothing = errors.New("there are no records below the high watermark")

// nextLocked returns where to read next. If there is nothing to deliver, it arranges what will wake the queue, and ends
// the pump.
func (p *pump) nextLocked(g *group) (from uint64, ok bool) {
	a := g.partition
	g.checkFiltersLocked()
	for !g.ended {
		g.pumpAgain = false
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
		mustEnd := func(m *Member) bool { return m.tooOld != nil && m.worker.Held() == 0 }
		if i := slices.IndexFunc(g.members, mustEnd); i >= 0 {
			const lost = false
			g.members[i].evictLocked(g.members[i].tooOld, lost)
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
		// Advanced reads caughtUp after the high watermark has risen. So read the watermark again after setting
		// caughtUp, or a wake-up could be lost.
		g.setCaughtUp(ok)
		arrived := ok && from < a.part.High()
		if arrived || g.pumpAgain {
			g.setCaughtUp(false)
			continue
		}
		if wake := g.queue.Wake(); wake != 0 {
			g.wakeAfter(time.Duration(max(wake-now, 1)) * time.Millisecond)
		}
		break
	}
	g.passTurnsLocked()
	// A poll is done unless records for its member still wait for a turn or for the roster.
	for _, m := range g.members {
		if m.onPollDone != nil && !m.awaitsTurn && len(m.rosterEntry.withheld) == 0 {
			m.onPollDone()
			m.onPollDone = nil
		}
	}
	g.pumping = false
	return 0, false
}

// deliver offers the records of [from, end) to the queue, and sends those that workers get. There are none if the
// stream has removed them.
func (p *pump) deliver(g *group, from, end uint64, chunk replica.Chunk) {
	a := g.partition
	p.offer(g, end)
	header := wire.RecordsHeader{
		Stream:        a.part.Stream().ID,
		Partition:     a.part.Number,
		LogStart:      a.part.Start(),
		HighWatermark: a.part.High(),
	}
	for {
		m := p.take(g, consumers.Range{Start: from, End: end})
		if m == nil {
			return
		}
		// Build the frame without the lock, because event loops wait for it.
		to := frameTarget{corr: m.Corr, frameLimit: m.FrameLimit}
		frame, err := p.build(memory.Frame(), to, &header, p.taken, chunk)
		send := false
		a.mu.Lock()
		switch {
		case m.gone:
		case err != nil:
			a.node.Log.Error("records of a queue cannot be sent",
				zap.String("stream", a.part.Stream().Name), zap.Error(err))
			const lost = true
			m.evictLocked(err, lost)
		default:
			if len(frame) >= memory.LargeBytes {
				m.memory.Release()
				m.memory = a.node.Memory.LargeOut.Hold(len(frame))
			}
			m.credit -= int64(len(frame))
			m.unsentBytes += len(frame)
			m.updatePausedLocked()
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

// offer passes p.records to the queue.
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

// take assigns records of r to a worker, stores them in p.taken, and returns that member. It returns nil if there are
// none, or if no worker has room.
func (p *pump) take(g *group, r consumers.Range) *Member {
	g.partition.mu.Lock()
	defer g.partition.mu.Unlock()
	if g.ended || g.awaitsWorkersLocked() {
		return nil
	}
	exists := func(offset uint64) bool {
		_, found := slices.BinarySearchFunc(p.records, offset, func(r foundRecord, at uint64) int {
			return cmp.Compare(r.offset, at)
		})
		return found
	}
	g.queue.Exist(r, exists, &g.partition.commands) // the queue drops the records of r that the log no longer has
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
		m.updatePausedLocked()
		g.passTurnsLocked()
		return nil
	}
	w.AtOnce = 0 // no limit
	// Limit a frame that is large for the client's quota, because it would block all clients of that quota for long.
	if fraction := m.Meter.Part(len(p.records), p.bytes); fraction < 1 {
		w.AtOnce = max(1, int(fraction*float64(len(p.records))))
	}
	w, p.taken = g.queue.Take(r, now, p.taken[:0])
	if w == nil {
		g.passTurnsLocked()
		return nil
	}
	g.countRedeliveriesLocked(p.taken)
	return m
}
