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
	pm := pumps.Get().(*pump)
	defer pumps.Put(pm)
	for more := true; more; {
		cs.pumpSlots <- struct{}{}
		more = pm.run(g)
		<-cs.pumpSlots
		pm.memory.Release()
		if more && pm.largeEntryBytes > 0 {
			// Wait for the memory without a slot, so that queues with small records are not held up.
			var err error
			pm.memory, err = cs.Memory.LargeOut.Await(cs.Ctx, pm.largeEntryBytes)
			more = err == nil // Await fails only if the node is stopping
		}
	}
	pm.largeEntryBytes = 0
	pm.memory = nil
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
func (pm *pump) run(g *group) (more bool) {
	p := g.partition
	pm.part = p.part
	pm.reader = p.part.Reader(0)
	pm.skew = p.node.skew()
	defer func() {
		pm.reader.Close()
		pm.part = nil
		pm.reader = nil
		pm.claimant = nil
	}()
	for range pumpRounds {
		p.mu.Lock()
		from, ok := pm.nextLocked(g)
		p.mu.Unlock()
		if !ok {
			return false
		}
		pm.reader.Seek(from)
		pm.reader.Allow(pm.largeEntryBytes)
		chunk, err := pm.reader.Next(pm.high, replica.ChunkBytes)
		pm.largeEntryBytes = memory.Needs(err)
		if pm.largeEntryBytes > 0 { // Consumers.pump waits for the memory, and calls run again
			p.mu.Lock()
			defer p.mu.Unlock()
			g.passTurnsLocked()
			return true
		}
		end := pm.reader.Position()
		if err == nil && end <= from {
			err = errNothing
		}
		if err == nil {
			err = pm.find(pm.part, pm.filters, chunk, from)
		}
		if err != nil {
			if !g.handleReadError(err, pm.claimant) {
				return false
			}
			continue
		}
		if pm.claimant != nil {
			pm.checkClaims(g, end)
		} else {
			g.checkTombstones(from)
			pm.deliver(g, from, end, chunk)
		}
		pm.memory.Release()
	}
	return true
}

// errNothing is the error of a read below the high watermark that made no progress. That should not happen; with this
// error, the queue tries again later instead of spinning.
var errNothing = errors.New("there are no records below the high watermark")

// nextLocked returns where to read next. If there is nothing to deliver, it arranges what will wake the queue, and ends
// the pump.
func (pm *pump) nextLocked(g *group) (from uint64, ok bool) {
	p := g.partition
	g.checkFiltersLocked()
	for !g.ended {
		g.pumpAgain = false // this pass sees all changes so far; pumpLocked sets it again for later ones
		// Claims come before deliveries, so that no record goes to a second worker while the first still has it.
		pm.claimant, from = g.nextClaimLocked()
		if pm.claimant != nil {
			pm.filters = g.filters
			pm.high = p.part.High()
			return from, true
		}
		if g.awaitsWorkersLocked() {
			g.passTurnsLocked()
			g.pumping = false
			return 0, false
		}
		now := nowMs()
		g.queue.Expire(now, &p.commands)
		g.startDeadLettersLocked()
		p.flushLocked()
		for _, m := range g.members {
			m.followDemandLocked()
		}
		// A worker that cannot read a large record may first finish the records that it holds. Then it is evicted.
		mustEnd := func(m *Member) bool { return m.tooOld != nil && m.worker.Held() == 0 }
		if i := slices.IndexFunc(g.members, mustEnd); i >= 0 {
			const lost = false
			g.members[i].evictLocked(g.members[i].tooOld, lost)
			continue
		}
		from, ok := g.queue.Next(now)
		if ok && from < p.part.Start() {
			// Retention has deleted the next record. Count the loss, and ask the queue again.
			g.loseDeletedLocked()
			continue
		}
		if ok && from < p.part.High() {
			pm.filters = g.filters
			pm.high = p.part.High()
			return from, true
		}
		// Advanced reads caughtUp after the high watermark has risen. So read the watermark again after setting
		// caughtUp, or a wake-up could be lost.
		g.setCaughtUp(ok)
		arrived := ok && from < p.part.High()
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
func (pm *pump) deliver(g *group, from, end uint64, chunk replica.Chunk) {
	p := g.partition
	pm.offer(g, end)
	header := wire.RecordsHeader{
		Stream:        p.part.Stream().ID,
		Partition:     p.part.Number,
		LogStart:      p.part.Start(),
		HighWatermark: p.part.High(),
	}
	for {
		m := pm.take(g, consumers.Range{Start: from, End: end})
		if m == nil {
			return
		}
		// Build the frame without the lock, because event loops wait for it.
		to := frameTarget{corr: m.Corr, frameLimit: m.FrameLimit}
		frame, err := pm.build(memory.Frame(), to, &header, pm.taken, chunk)
		send := false
		p.mu.Lock()
		switch {
		case m.gone: // the queue took the records back when the member left
		case err != nil:
			p.node.Log.Error("records of a queue cannot be sent",
				zap.String("stream", p.part.Stream().Name), zap.Error(err))
			const lost = true
			m.evictLocked(err, lost)
		default:
			if len(frame) >= memory.LargeBytes {
				m.memory.Release()
				m.memory = p.node.Memory.LargeOut.Hold(len(frame))
			}
			m.credit -= int64(len(frame))
			m.unsentBytes += len(frame)
			m.updatePausedLocked()
			if m.Share != nil {
				m.Share.Spend(len(frame), len(pm.taken))
				m.followDemandLocked()
			}
			send = !g.withholdLocked(m, frame, uint64(len(pm.taken)))
		}
		p.mu.Unlock()
		if send {
			m.Client.Deliver(frame, uint64(len(pm.taken)))
		}
	}
}

// offer passes pm.records to the queue.
func (pm *pump) offer(g *group, end uint64) {
	p := g.partition
	now := nowMs()
	p.mu.Lock()
	defer p.mu.Unlock()
	if g.ended || !slices.Equal(pm.filters, g.filters) {
		// If the filters have changed since the read, pm.records may lack records that match now, and Skip would pass
		// them for good. The next round reads the chunk again.
		return
	}
	for _, r := range pm.records {
		more := g.queue.Offer(r.offset, r.key, now)
		if r.due > now {
			more = g.queue.Delay(r.offset, r.due, r.delay, now)
		}
		if !more {
			// The remaining records of the chunk were not offered, so the Skip below must stop before them.
			end = r.offset + 1
			break
		}
	}
	g.queue.Skip(end, &p.commands)
}

// take assigns records of r to a worker, stores them in pm.taken, and returns that member. It returns nil if there are
// none, or if no worker has room.
func (pm *pump) take(g *group, r consumers.Range) *Member {
	g.partition.mu.Lock()
	defer g.partition.mu.Unlock()
	if g.ended || g.awaitsWorkersLocked() {
		return nil
	}
	exists := func(offset uint64) bool {
		_, found := slices.BinarySearchFunc(pm.records, offset, func(r foundRecord, at uint64) int {
			return cmp.Compare(r.offset, at)
		})
		return found
	}
	g.queue.Exist(r, exists, &g.partition.commands) // the queue drops the records of r that the log no longer has
	now := nowMs()
	for i := 0; pm.delays && i < len(pm.records); i++ { // one may have stopped waiting for its key since offer
		r := &pm.records[i]
		g.queue.Delay(r.offset, r.due, r.delay, now)
	}
	w := g.nextWorkerLocked(now, pm.bytes)
	if w == nil {
		g.passTurnsLocked()
		return nil
	}
	m := g.memberOf(w)
	if pm.tooOld != nil && !m.Large && len(pm.records) > 0 { // the record waits for another worker
		m.tooOld = pm.tooOld
		m.updatePausedLocked()
		g.passTurnsLocked()
		return nil
	}
	w.AtOnce = 0 // no limit
	// Limit a frame that is large for the client's quota, because it would block all clients of that quota for long.
	if fraction := m.Meter.Part(len(pm.records), pm.bytes); fraction < 1 {
		w.AtOnce = max(1, int(fraction*float64(len(pm.records))))
	}
	w, pm.taken = g.queue.Take(r, now, pm.taken[:0])
	if w == nil {
		g.passTurnsLocked()
		return nil
	}
	g.countRedeliveriesLocked(pm.taken)
	return m
}
