package native

import (
	"fmt"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/base/telemetry"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// fetch is the conversation that a FETCH frame opens. The answer is one RECORDS frame, or a page of several.
// Only its session's loop touches it.
type fetch struct {
	request
	cursor     *cursor
	filter     string     // that the client gave; empty: it reads all subjects of the stream
	check      *readCheck // checks the permission for each record; nil with a filter, or if the client may read everything
	tombstones bool       // the fetch fails if compaction has dropped tombstones that the client has not seen
	maxBytes   int
	pageLeft   int64     // bytes until the page is full; 0: the answer is one frame
	pageEnd    time.Time // the page ends after this time; zero before its first frame
	deadline   time.Time
	timer      *time.Timer
	span       *telemetry.Span // nil: not traced, or ended
	code       wire.Code       // the error that answered it; 0: RECORDS
}

// maxFetchWait is how long a FETCH can wait at most.
const maxFetchWait = time.Minute

// maxPageTime is how long the node adds frames to a page. It keeps a quota, object storage or a slow link from delaying
// the end of the page for long.
const maxPageTime = time.Second

// fetch serves FETCH.
func (s *session) fetch(corr uint32, q *wire.Fetch) error {
	if q.Filter != "" {
		if err := wire.ValidFilter(q.Filter); err != nil {
			return err
		}
	}
	if err := s.mayKnow(q.Stream); err != nil {
		return err
	}
	p, err := s.server.replicas.Find(q.Stream, q.Partition)
	if err != nil {
		return err
	}
	if err := s.authorize(auth.Read, "", fetchedSubjects(q.Filter, p)...); err != nil {
		return err
	}
	p.Traffic.Read()
	s.client.Note(roster.Use{Kind: roster.Fetch, Stream: p.Stream().Name})
	switch {
	case (q.Latest > 0 || q.Newest) && s.readMeter.Delay(quota.Read) > 0:
		// These fetches have no cursor that could park until the client is below its rate, so the whole request waits.
		return s.fetchLater(corr, *q)
	case q.Latest > 0:
		return s.fetchLatest(corr, q, p)
	case q.Newest:
		return s.fetchNewest(corr, q, p)
	}
	mayLack := p.Lags(q.Start) ||
		q.Read == wire.ReadLinearizable ||
		(q.Read == wire.ReadMinOffset && p.High() <= q.MinOffset)
	if !mayLack || !p.MayLag() {
		return s.fetchFrom(corr, q, p)
	}
	// This replica may lack the records. It denies that they exist only after the leader has confirmed
	// how far the log reaches.
	wanted := *q
	return s.runOffLoop(corr, p.Confirm, func() {
		err := s.authorize(auth.Read, "", fetchedSubjects(wanted.Filter, p)...) // the ACLs may have changed
		if err == nil {
			err = s.fetchFrom(corr, &wanted, p)
		}
		if err != nil {
			s.refuseRequest(corr, err)
		}
	})
}

// fetchedSubjects returns the subjects that a client must be allowed to read for a FETCH with this filter.
func fetchedSubjects(filter string, p *replica.Partition) []string {
	if filter != "" {
		return []string{filter}
	}
	return p.Stream().AllSubjects()
}

// newReadCheck returns the check for a client that is allowed to read the subjects of the given stream.
// It returns nil if the client may read every subject.
func (s *session) newReadCheck(allowed *catalog.Stream) *readCheck {
	if s.caller.ReadsAll() {
		return nil
	}
	return &readCheck{guard: s.server.guard, who: s.identity, allowed: allowed}
}

// fetchFrom serves FETCH from this replica, which has the records if any replica has them.
func (s *session) fetchFrom(corr uint32, q *wire.Fetch, p *replica.Partition) error {
	if p.Gone.Load() {
		// The replica has just closed. session.forget may have run already, and would never end this fetch.
		return s.server.replicas.GoneError(p)
	}
	if backlog := s.outboundBytes(); backlog > s.server.Config().Backlog() {
		return s.backlogError(backlog)
	}
	c := &cursor{session: s, part: p, corr: corr, start: q.Start, wholeBatches: q.MaxBytes == wire.WholeBatches}
	if q.Filter != "" {
		c.filter = filterFor(q.Filter, p.Stream(), p.Upcoming.Load())
	}
	if err := c.locate(); err != nil {
		return err
	}
	r, err := s.beginRequest(corr)
	if err != nil {
		return err
	}
	f := &fetch{
		request:  *r,
		filter:   q.Filter,
		maxBytes: max(int(min(q.MaxBytes, uint32(s.frameLimit))), 1),
		pageLeft: int64(q.PageBytes),
	}
	f.deadline = time.Now().Add(min(q.MaxWait, maxFetchWait))
	f.cursor = c
	c.sink = f
	f.tombstones = q.Tombstones
	c.tombstones.Since = s.timeAgo(q.Age)
	if q.Filter == "" {
		f.check = s.newReadCheck(p.Stream())
	}
	if s.server.Tracer.Sample() {
		f.span = s.server.Tracer.Fetch(p.Stream().Name, p.Number)
	}
	s.conversations[corr] = f // replaces the plain request
	if q.Read == wire.ReadMinOffset && p.High() <= q.MinOffset {
		// This replica is up to date, so the offset that the client requires is not committed anywhere.
		s.finish(corr)
		return &wire.Error{
			Code:    wire.CodeOffsetRange,
			Bits:    wire.ErrorRetriable,
			Value:   p.High(),
			Message: fmt.Sprintf("offset %d was never acknowledged: the high watermark is %d", q.MinOffset, p.High()),
		}
	}
	f.cursor.feed()
	return nil
}

// backlogError is the error of a fetch by a client that does not read its answers.
func (s *session) backlogError(backlog int64) error {
	return &wire.Error{
		Code:       wire.CodeOverloaded,
		Bits:       wire.ErrorRetriable,
		RetryAfter: 10 * time.Millisecond,
		Message: fmt.Sprintf("%d bytes are being read for this client or wait for it: read them before fetching more",
			backlog),
	}
}

// end implements conversation.
func (f *fetch) end() {
	f.request.end()
	f.cursor.end()
	f.span.Fetched(f.code, 0)
	f.span = nil
	if f.timer != nil {
		f.timer.Stop()
	}
}

// hasCredit implements sink.
func (f *fetch) hasCredit() bool { return true }

// room implements sink.
func (f *fetch) room() int { return f.maxBytes }

func (f *fetch) starved(*cursor) {} // never called, as hasCredit is always true

func (f *fetch) reserve(int) {}

func (f *fetch) release(int) {}

func (f *fetch) feedWaiting() {}

// frameSent implements sink. A page ends with a frame without records.
func (f *fetch) frameSent(c *cursor, size int) bool {
	if f.pageLeft == 0 {
		// The client has asked for one frame, not for a page.
		f.session.finish(f.corr)
		return false
	}
	now := time.Now()
	if f.pageEnd.IsZero() {
		f.pageEnd = now.Add(maxPageTime)
		f.deadline = now // the page does not wait for further records
	}
	f.pageLeft -= int64(size)
	if f.pageLeft > 0 && c.readable() && now.Before(f.pageEnd) {
		return true
	}
	f.sendEmpty()
	return false
}

// caughtUp implements sink. It waits for records until the deadline, and then answers that there are none. A stale
// replica cannot know whether there are newer records, so it fails the fetch instead.
func (f *fetch) caughtUp(c *cursor) bool {
	if c.part.Stale() {
		const skipped = false
		return f.failed(c, errCutOff, skipped)
	}
	if wait := time.Until(f.deadline); wait > 0 && f.session.state != stateDraining {
		if f.timer == nil {
			f.timer = time.AfterFunc(wait, func() {
				f.session.loop.post(func() { f.cursor.runRecovering(func(*cursor) { f.timeout() }) })
			})
		}
		return true
	}
	f.sendEmpty()
	return false
}

// timeout answers without records if the fetch still waits for records. A cursor in any other state is not interrupted:
// it sends records, or caughtUp ends the fetch.
func (f *fetch) timeout() {
	s := f.session
	if s.state != stateClosed && s.conversations[f.corr] == conversation(f) && f.cursor.state == cursorWaiting {
		f.sendEmpty()
	}
}

// sendEmpty answers without records.
func (f *fetch) sendEmpty() {
	s := f.session
	c := f.cursor
	s.finish(f.corr)
	out, at := wire.BeginRecords(s.output(), f.corr, &wire.RecordsHeader{
		Stream:        c.part.Stream().ID,
		Partition:     c.part.Number,
		LogStart:      c.part.Start(),
		HighWatermark: c.part.High(),
		First:         c.next,
		Next:          c.next,
	})
	s.out = wire.EndRecords(out, at)
}

// failed implements sink. The client assumes that a reported loss begins at the offset that it has asked for. So if the
// cursor has skipped filtered records before the loss, the answer only advances the client to the start of the loss.
func (f *fetch) failed(c *cursor, err error, skipped bool) bool {
	if lost := replica.AsReadError(err); skipped && lost.Why == replica.Lost && lost.Start > c.announced {
		c.next = lost.Start
		f.sendEmpty()
		return false
	}
	s := f.session
	we := s.server.WireError(err)
	f.code = we.Code
	s.finish(f.corr)
	s.refuseRequest(f.corr, we)
	return false
}
