package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"time"

	"go.uber.org/zap"
)

// DeleteTime decides whether the node may trust the wall clock when the clock says that something is old enough to be deleted. After a jump
// forward, the node would otherwise delete, within seconds, everything that retention by age or the grace time of deleted streams still
// keeps.
//
// A jump is a change of the wall clock that the monotonic clock has not made. After it the clock is in doubt. The node then deletes no
// record for its age until the wall clock has been steady for the settling time. A deleted stream has to wait until the node has run for the
// grace time (GraceTime), as a wrong clock may have stamped its deletion. So an operator has time to correct the clock, and the delay
// costs only disk space.
//
// A restart does not end the doubt: the settling time begins again. Records that were stored meanwhile prove nothing, as the same clock has
// stamped them.
//
// Only the keeper uses it.
type DeleteTime struct {
	wall   func() time.Time
	steady func() time.Duration // the time of a clock that never jumps
	log    *zap.Logger

	Note func(now ClockNote, durable bool) error // stores what the next start must know

	lastWall time.Time // both clocks when look last ran
	Last     time.Duration
	doubted  bool
	since    time.Duration // when the doubt began, by steady; only if doubted

	noted     ClockNote // the note that was stored last, or read at the start
	noteFails bool      // note has failed the last time
}

// ClockNote is what a node remembers about its clock over restarts.
type ClockNote struct {
	seen    time.Time // the wall clock at a look, at most noteEvery before the last one
	doubted bool
}

const (
	maxDrift   = time.Minute    // how far the two clocks may drift apart between two looks without a jump: NTP adjusts by less
	maxAbsence = 24 * time.Hour // how long a node may have been down before its clock is in doubt
	noteEvery  = time.Minute    // how often the clock is noted
)

func NewDeleteTime(wall func() time.Time, log *zap.Logger) *DeleteTime {
	began := time.Now()
	return &DeleteTime{wall: wall, steady: func() time.Duration { return time.Since(began) }, log: log}
}

// Start takes the last note, which is empty if the node is new. The clock may have jumped while the node was down, or just before, whatever
// was stored with its times since. So the clock is in doubt if it is maxAbsence ahead of the note, or half the grace time if that is
// shorter.
func (d *DeleteTime) Start(last ClockNote, grace time.Duration) {
	d.lastWall = d.wall().Round(0)
	d.Last = d.steady()
	d.noted = last
	ahead := d.lastWall.Sub(last.seen)
	switch {
	case last.doubted:
		d.doubt("the clock was in doubt when the node stopped, or the note about it is lost")
	case !last.seen.IsZero() && ahead > min(maxAbsence, max(grace/2, maxDrift)):
		d.doubt(fmt.Sprintf("the clock is %s ahead of when the node last ran", ahead.Round(time.Second)))
	}
	d.remember()
}

// Look checks whether the clock has jumped since the last call, and returns the clock's time.
func (d *DeleteTime) Look() time.Time {
	wall, now := d.wall().Round(0), d.steady() // Round removes the monotonic reading
	jump := wall.Sub(d.lastWall) - (now - d.Last)
	d.lastWall = wall
	d.Last = now
	if jump.Abs() > maxDrift {
		d.doubt(fmt.Sprintf("the clock jumped by %s", jump.Round(time.Second)))
	}
	d.remember()
	return wall
}

// Trusted reports whether the clock is not in doubt, or had been steady for the time settle at the last look.
func (d *DeleteTime) Trusted(settle time.Duration) bool {
	return !d.doubted || d.Last-d.since >= settle
}

// EndDoubt ends the doubt.
func (d *DeleteTime) EndDoubt() {
	d.doubted = false
	d.remember()
}

func (d *DeleteTime) doubt(why string) {
	d.doubted = true
	d.since = d.Last
	d.log.Warn(why+": nothing is deleted for its age until the clock has been steady for a while; correct the clock if it is wrong",
		zap.Time("clock", d.lastWall))
}

// remember stores what a start must know. If that fails, a later look tries again.
func (d *DeleteTime) remember() {
	changed := d.noted.doubted != d.doubted
	if !changed && d.lastWall.Sub(d.noted.seen).Abs() < noteEvery {
		return
	}
	now := ClockNote{seen: d.lastWall, doubted: d.doubted}
	err := d.Note(now, changed || d.noted.seen.IsZero()) // after the empty note of a new node, a start doubts nothing
	if err == nil {
		d.noted = now
	} else if !d.noteFails {
		d.log.Warn("the state of the clock could not be stored for the next start", zap.Error(err))
	}
	d.noteFails = err != nil
}

// clockFile holds the node's ClockNote in one line. Its length never changes, so it is overwritten in place.
const (
	clockFile   = "clock"
	clockLayout = "2006-01-02T15:04:05.000Z"
	clockBelief = "believed\n"
	clockDoubt  = "in doubt\n"
	clockBytes  = len(clockLayout) + 1 + len(clockDoubt)
)

// ReadClock reads the note. It is empty if the node is new. If the file is missing or damaged, ReadClock returns an error, and a note that
// the clock is in doubt.
func (d *Dir) ReadClock() (ClockNote, error) {
	f, err := d.Fs.Open(clockFile)
	if err != nil {
		return ClockNote{doubted: true}, err
	}
	defer f.Close()
	b := make([]byte, clockBytes)
	n, _ := f.ReadAt(b, 0) // a shorter file does not parse
	text, belief, _ := strings.Cut(string(b[:n]), " ")
	seen, err := time.Parse(clockLayout, text)
	if err == nil && belief != clockBelief && belief != clockDoubt {
		err = fmt.Errorf("%q is neither %q nor %q", belief, clockBelief, clockDoubt)
	}
	if err != nil {
		return ClockNote{doubted: true}, fmt.Errorf("%s: %w", clockFile, err)
	}
	return ClockNote{seen: seen, doubted: belief == clockDoubt}, nil
}

// WriteClock stores a note. If the note need not be durable, a power cut may leave an older one. That can only make a start doubt more.
func (d *Dir) WriteClock(now ClockNote, durable bool) (err error) {
	if !durable {
		d = d.withoutReserve()
	}
	f, err := d.Fs.Open(clockFile)
	if errors.Is(err, fs.ErrNotExist) {
		durable = true
		if f, err = d.Fs.Create(clockFile); err == nil {
			err = d.Fs.SyncDir(".")
		}
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	belief := clockBelief
	if now.doubted {
		belief = clockDoubt
	}
	if _, err := f.WriteAt([]byte(now.seen.UTC().Format(clockLayout)+" "+belief), 0); err != nil || !durable {
		return err
	}
	return f.Sync()
}
