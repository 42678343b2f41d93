package native

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/panjf2000/gnet/v2"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/telemetry"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

func (srv *Server) Describing() chan struct{} { return srv.largeTopologySlot }
func (srv *Server) EachLoop(f func(*Loop))    { srv.eachLoop(f) }
func (srv *Server) Lagging(q *wire.Subscribe) []*replica.Partition {
	all, _ := srv.candidatePartitions(q)
	return srv.lagging(q, all)
}
func (srv *Server) Loops() []*Loop               { return srv.loops }
func (srv *Server) StreamWatches() *atomic.Int64 { return &srv.streamWatches }

type Consumption = consumption

func (m *consumption) Failed(c *cursor, err error, passed bool) bool { return m.failed(c, err, passed) }
func (c *cursor) Cold() bool                                         { return c.holdsSegment }
func (c *cursor) Filter() string                                     { return c.filter }
func (c *cursor) Located() bool                                      { return c.located }
func (c *cursor) Next() uint64                                       { return c.next }
func (c *cursor) Reader() *replica.Reader                            { return c.reader }
func (c *cursor) State() cursorState                                 { return c.state }

const CursorWaiting = cursorWaiting
const FirstAhead = initialReadAhead

func (i *inbound) Costly() *bool                    { return &i.costly }
func (i *inbound) GaveWay() bool                    { return i.yielded }
func (i *inbound) Need() *int                       { return &i.need }
func (l *Loop) Began() *time.Time                   { return &l.turnBegan }
func (l *Loop) Count() *telemetry.Loop              { return l.count }
func (l *Loop) Events() gnet.EventLoop              { return l.events }
func (l *Loop) Flush()                              { l.flush() }
func (l *Loop) Follow(started []*replica.Partition) { l.follow(started) }
func (l *Loop) Mu() *sync.Mutex                     { return &l.mu }
func (l *Loop) Post(f func())                       { l.post(f) }
func (l *Loop) Probe() *loopProbe                   { return &l.probe }
func (l *Loop) Sessions() map[*session]struct{}     { return l.sessions }
func (l *Loop) Unpark()                             { l.unpark() }
func (l *Loop) Waking() *bool                       { return &l.wakePending }
func (l *Loop) WatchOf(p *replica.Partition) *watch { return l.watchOf(p) }
func (l *Loop) Yield(f func())                      { l.yield(f) }
func (h *loopProbe) Mu() *sync.Mutex                { return &h.mu }
func (h *loopProbe) Pending() *probe                { return h.pending }

const MaxFetchWait = maxFetchWait
const MaxRemembered = maxRemembered

func (o *outbound) Out() *[]byte { return &o.out }

const PeekBytes = peekBytes

func (p *groupReader) Cursor() *cursor { return p.cursor }

type Probe = probe
type Producer = producer

func (p *producer) Close()                { p.close() }
func (p *producer) Done(pub *publication) { p.done(pub) }
func (p *producer) Waiting() *int         { return &p.unanswered }
func (p *progress) FrameBegan() time.Time { return p.frameBegan }
func (p *progress) Written() *int64       { return &p.written }

const ReadAhead = readAhead

func (r *reading) Held() int64       { return r.readCharges }
func (r *reading) Parked() []*cursor { return r.parked }
func (r *reading) Remembered() int   { return r.remembered }

type Session = session

func (s *session) Backlog() int                           { return s.backlog() }
func (s *session) CheckDeadlines(now time.Time)           { s.checkDeadlines(now) }
func (s *session) Conn() gnet.Conn                        { return s.conn }
func (s *session) Conversations() map[uint32]conversation { return s.conversations }
func (s *session) Drop(why env.CloseReason, say string)   { s.drop(why, say) }
func (s *session) Fatal(err error)                        { s.fatal(err) }
func (s *session) Fetch(corr uint32, q *wire.Fetch) error { return s.fetch(corr, q) }
func (s *session) FetchFrom(corr uint32, q *wire.Fetch, p *replica.Partition) error {
	return s.fetchFrom(corr, q, p)
}
func (s *session) Finish(corr uint32)                                    { s.finish(corr) }
func (s *session) Goaway()                                               { s.goaway() }
func (s *session) Loop() *Loop                                           { return s.loop }
func (s *session) Metadata(corr uint32, m *wire.Metadata) error          { return s.metadata(corr, m) }
func (s *session) Narrow(parts []*replica.Partition, st *catalog.Stream) { s.addFilters(parts, st) }
func (s *session) Server() *Server                                       { return s.server }
func (s *session) Output() []byte                                        { return s.output() }
func (s *session) Progress() *progress                                   { return &s.progress }
func (s *session) RefuseRequest(corr uint32, err error)                  { s.refuseRequest(corr, err) }
func (s *session) Resume()                                               { s.resume() }
func (s *session) Subscribe(corr uint32, q *wire.Subscribe) error        { return s.subscribe(corr, q) }
func (s *session) TimeOut(why env.CloseReason, format string, args ...any) {
	s.timeOut(why, format, args...)
}
func (s *session) Traffic()       { s.serveInbound() }
func (s *session) Write(b []byte) { s.write(b) }

type Subscription = subscription

func (sub *subscription) Cursors() map[replica.Key]*cursor { return sub.cursors }
func (sub *subscription) Waiting() []*cursor               { return sub.waiting }

const Turn = turnDuration
const WaitBytes = maxWaitingBytes

func (w *watch) Cursors() []*cursor { return w.cursors }
func (p *producer) Publication(pending raft.Pending) *publication {
	return &publication{Batch: pending, producer: p}
}

// Subscribed reports whether a subscription reads the partition at this node.
func (srv *Server) Subscribed(key replica.Key) bool {
	var found atomic.Bool
	srv.EachLoopWait(func(l *Loop) {
		for s := range l.sessions {
			for sub := range s.subscriptions {
				found.CompareAndSwap(false, sub.cursors[key] != nil)
			}
		}
	})
	return found.Load()
}

const ManySwitches = manySwitches

func (l *Loop) JoinPoller()    { l.switching.switches = manySwitches; l.joinPoller() }
func (l *Loop) InPoller() bool { return l.wait.Load() != nil }

// NeverSweep must be called before the first connection.
func (srv *Server) NeverSweep() {
	srv.loopMu.Lock()
	defer srv.loopMu.Unlock()
	for _, l := range srv.loops {
		l.sweeping = true
	}
}
