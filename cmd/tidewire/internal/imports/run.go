package imports

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/proto/wire"
)

// Options describe an import.
type Options struct {
	ID           string
	Flags        string        // all besides its bytes that makes a line the same record as in an earlier run
	ManySubjects bool          // the lines choose their subjects
	Timeout      time.Duration // of each request
}

// Publisher does the work for which a Run knows too little of the lines.
type Publisher[S Stream] interface {
	// Stream returns the stream that captures a subject.
	Stream(ctx context.Context, subject string) (S, error)
	// Parse returns the message of a line that Add has got. It may overwrite the message that Add has got last.
	Parse(number int, text []byte) (*client.Message, error)
	// Send publishes a line to a partition. Unless it fails, Run.Answer must get the result.
	Send(ctx context.Context, to S, partition uint32, line Line, ticket Ticket) error
	// Fetch returns a page of the records of a partition, from an offset on.
	Fetch(ctx context.Context, from S, partition uint32, offset uint64) ([]client.Record, error)
	// Skip says that a line is stored already, provided that Run.Checked is true in the end.
	Skip(line Line)
}

// Line is a line of the input that is a record. It is valid during the call that gets it.
type Line struct {
	Number  int // from 1, with the lines that are no records
	Text    []byte
	Message *client.Message // has an ID
}

// limits are numbers of lines, except for interval.
type limits struct {
	// oneByOne are sent first, each after the ack of the one before. So if two different inputs start at the same time, one
	// usually fails before it has stored a line.
	oneByOne Ticket
	// every so many lines the run stores checkpoints, and otherwise after interval.
	every    Ticket
	interval time.Duration
	// window may lack a checkpoint. It bounds the memory of the run, and is well below sources.MaxUnfinished.
	window Ticket
}

var defaultLimits = limits{oneByOne: 4, every: 1 << 15, interval: 10 * time.Second, window: 1 << 18}

// Run is one run of an import. One goroutine calls Add for each line, and then End. Any may call the other methods.
type Run[S Stream] struct {
	options   Options
	limits    limits
	publisher Publisher[S]
	seed      uint64

	// Only Add and End use these.
	byRemote   map[S]*stream
	lastRemote S
	lastStream *stream
	spool      spool
	origin     client.Origin

	saveNow   chan struct{}
	stopSaver context.CancelFunc
	saver     sync.WaitGroup

	mu      sync.Mutex
	changed sync.Cond
	streams []*stream
	ledger  ledger
	horizon uint64 // the input must match the partitions up to this line before a line is sent; 0: it has
	checked uint64 // all lines up to this one are stored, or in the ledger
	flying  int    // lines without an answer
	doubted int    // lines in the state overtaken, covered or duplicate
	failure error  // of the first line that has failed
	taken   Ticket // the last round of checkpoints has taken the lines before it
	saved   Ticket // the lines before it have their checkpoints
	saveErr error  // of the last round

	unsupported bool // Add has returned ErrNoImports
}

// Start begins a run. The caller must call Close.
func Start[S Stream](o Options, p Publisher[S]) *Run[S] { return start(o, p, defaultLimits) }

func start[S Stream](o Options, p Publisher[S], l limits) *Run[S] {
	r := &Run[S]{
		options:   o,
		limits:    l,
		publisher: p,
		seed:      xxhash.Sum64String(o.Flags),
		byRemote:  make(map[S]*stream),
		saveNow:   make(chan struct{}, 1),
	}
	r.changed.L = &r.mu
	ctx, stop := context.WithCancel(context.Background())
	r.stopSaver = stop
	r.saver.Go(func() { r.keepSaving(ctx) })
	return r
}

// Add sends the next line, skips it, or keeps it until the input is checked. After an error, only Close is left to call.
//
// Errors: those of this package, of the client and of the Publisher. ErrNoImports comes only for the first line.
func (r *Run[S]) Add(ctx context.Context, line Line) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	st, err := r.streamOf(ctx, line)
	if err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.horizon == 0 {
		if err := r.waitLocked(ctx, func() bool { return r.hasRoomLocked() || r.doubted > 0 }); err != nil {
			return err
		}
		if err := r.catchUpLocked(ctx); err != nil {
			return err
		}
	}
	at, err := st.plan.next(uint64(line.Number), xxhash.Sum64(line.Text)^r.seed, line.Message, st.Partitions())
	if err != nil {
		return err
	}
	if at.action != send {
		r.publisher.Skip(line)
		line.Text = nil
	}
	if r.horizon == 0 {
		return r.takeLocked(ctx, st, at, line)
	}
	if at.action != skip {
		if err := r.spool.add(at, st.index, line.Text); err != nil {
			return err
		}
	}
	if at.line < r.horizon {
		return nil
	}
	return r.releaseLocked(ctx, at.line)
}

// End says that the input has ended, and waits until all lines are stored. The errors are those of Add.
func (r *Run[S]) End(ctx context.Context) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.horizon == 0 {
		if err := r.waitLocked(ctx, func() bool { return r.flying == 0 }); err != nil {
			return err
		}
		if err := r.catchUpLocked(ctx); err != nil {
			return err
		}
	}
	if r.horizon > 0 {
		return &ConflictError{Difference: Shorter, Line: r.horizon}
	}
	return nil
}

// Answer takes the result of Publisher.Send. client.ErrSourceFinished is no failure: the run finds out what it means.
func (r *Run[S]) Answer(t Ticket, ack client.Ack, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.answerLocked(t, ack, err)
}

func (r *Run[S]) answerLocked(t Ticket, ack client.Ack, err error) {
	r.flying--
	switch e := r.ledger.at(t); {
	case err == nil && ack.Duplicate && e.numbered:
		e.state = duplicate
		e.offset = ack.Offset
		r.doubted++
	case err == nil:
		e.state = stored
		r.advanceLocked()
	case errors.Is(err, client.ErrSourceFinished):
		e.state = overtaken
		r.doubted++
	default:
		e.state = failed
		if r.failure == nil {
			r.failure = err
		}
	}
	r.changed.Broadcast()
}

// Applies reports whether Add has not returned ErrNoImports.
func (r *Run[S]) Applies() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.unsupported
}

// Checked reports whether the input has matched all that the run has found under its id.
func (r *Run[S]) Checked() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.horizon == 0 && r.doubted == 0
}

// Stored returns how many lines from the beginning of the input are known to be stored.
func (r *Run[S]) Stored() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ledger.len() > 0 {
		return int(r.ledger.at(r.ledger.start).line - 1)
	}
	return int(r.checked)
}

// streamOf returns the stream of a line. For its first line, it reads what the stream has of the import.
func (r *Run[S]) streamOf(ctx context.Context, line Line) (*stream, error) {
	to, err := r.publisher.Stream(ctx, line.Message.Subject)
	if err != nil {
		return nil, err
	}
	if r.lastStream != nil && to == r.lastRemote {
		return r.lastStream, nil
	}
	st := r.byRemote[to]
	if st == nil {
		st, err = r.open(ctx, to, line)
		if err != nil {
			return nil, err
		}
		r.byRemote[to] = st
	}
	r.lastRemote = to
	r.lastStream = st
	return st, nil
}

func (r *Run[S]) open(ctx context.Context, to S, line Line) (*stream, error) {
	for other := range r.byRemote {
		if other.Name() == to.Name() { // its checkpoints would cover lines that it has never got
			return nil, fmt.Errorf("%w: %s", ErrReplaced, to.Name())
		}
	}
	st := &stream{
		remote: to,
		index:  len(r.byRemote),
		source: wire.Source{Import: wire.IDOf("pub " + r.options.ID), Subject: line.Message.Subject},
		due:    make(map[uint32]mark),
	}
	has, err := st.read(ctx, &r.options)
	if errors.Is(err, client.ErrUnsupported) && len(r.byRemote) == 0 {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.unsupported = true
		return nil, ErrNoImports
	}
	if err != nil {
		return nil, err
	}
	if _, err := st.plan.learn(has); err != nil {
		return nil, err
	}
	if st.plan.reach == 0 {
		if err := st.claim(ctx, &r.options, uint64(line.Number)); err != nil {
			return nil, err
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.streams = append(r.streams, st)
	r.horizon = max(r.horizon, st.plan.reach)
	return st, nil
}

// releaseLocked runs when the input has reached the horizon with a line. It sends the lines that were kept.
func (r *Run[S]) releaseLocked(ctx context.Context, reached uint64) error {
	for _, st := range r.streams {
		if missed := st.plan.expects(); missed > 0 {
			return &ConflictError{Difference: DiffersAt, Line: missed}
		}
	}
	r.horizon = 0
	r.trustLocked()
	err := r.spool.drain(func(at step, index int, text []byte) (err error) {
		r.checked = at.line - 1
		line := Line{Number: int(at.line), Text: text}
		if at.action == send {
			line.Message, err = r.publisher.Parse(line.Number, text)
		}
		if err != nil {
			return err
		}
		return r.takeLocked(ctx, r.streams[index], at, line)
	})
	if err == nil {
		r.checked = reached
	}
	return err
}

// takeLocked carries out the step of a line, after the input is checked.
func (r *Run[S]) takeLocked(ctx context.Context, st *stream, at step, line Line) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	blocked := func() bool { return r.flying == 0 && r.ledger.len() >= int(r.limits.window-r.limits.every) }
	if err := r.waitLocked(ctx, func() bool { return r.hasRoomLocked() || blocked() }); err != nil {
		return err
	}
	if !r.hasRoomLocked() { // a doubted line is at the front, and the plan is too far ahead to check it
		return ErrOvertaken
	}
	r.checked = at.line
	e := entry{mark: at.mark, stream: st, partition: at.partition, state: inFlight}
	switch at.action {
	case skip:
		return nil
	case finish:
		e.state = stored
		r.ledger.add(e)
		r.advanceLocked()
		return nil
	}
	e.numbered = isLineID(line.Message.ID, r.options.ID, line.Number)
	if e.numbered {
		e.content = contentOf(line.Message.Key, line.Message.Value)
	}
	ticket := r.ledger.add(e)
	r.flying++
	r.origin = client.Origin{Source: st.source, Sequence: at.line, Tag: at.tag}
	line.Message.Origin = &r.origin
	r.mu.Unlock()
	err := r.publisher.Send(ctx, st.remote.(S), at.partition, line, ticket)
	r.mu.Lock()
	if err != nil {
		r.answerLocked(ticket, client.Ack{}, err)
	}
	return err
}

// hasRoomLocked reports whether the ledger takes another line.
func (r *Run[S]) hasRoomLocked() bool {
	if r.flying > 0 && r.ledger.end <= r.limits.oneByOne {
		return false
	}
	return r.ledger.end-r.saved < r.limits.window
}

// waitLocked waits until done returns true. It fails if a line has failed, or if checkpoints fail and must not wait.
func (r *Run[S]) waitLocked(ctx context.Context, done func() bool) error {
	if r.failure != nil || done() {
		return r.failure
	}
	return r.sleepLocked(ctx, done)
}

func (r *Run[S]) sleepLocked(ctx context.Context, done func() bool) error {
	defer context.AfterFunc(ctx, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.changed.Broadcast()
	})()
	for r.failure == nil && !done() {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if r.saveErr != nil && r.flying == 0 {
			return r.saveErr
		}
		r.changed.Wait()
	}
	return r.failure
}
