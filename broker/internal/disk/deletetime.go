package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"time"

	"go.uber.org/zap"
)

// DeleteTime decides whether the node may trust the wall clock when the clock says that something is old enough to be
// deleted. After a jump forward, the node would otherwise delete, within seconds, everything that retention by age or
// the grace time of deleted streams still keeps.
//
// A jump is a change of the wall clock that the monotonic clock has not made. After it the clock is in doubt. The node
// then deletes no record for its age until the wall clock has been steady for the settling time. A deleted stream has
// to wait until the node has run for the grace time (GraceTime), as a wrong clock may have stamped its deletion. So an
// operator has time to correct the clock, and the delay costs only disk space.
//
// A restart does not end the doubt: the settling time begins again. Records that were stored meanwhile prove nothing,
// as the same clock has stamped them.
//
// Only upkeep.Jobs.Run uses it.
type DeleteTime struct {
	wall      func() time.Time
	monotonic func() time.Duration // the monotonic clock
	log       *zap.Logger

	Note func(now ClockNote, durable bool) error // stores what the next start must know

	lastWall time.Time     // the wall clock at the last check
	Last     time.Duration // the monotonic clock at the last check
	doubted  bool
	since    time.Duration // when the doubt began, on the monotonic clock; only if doubted

	noted     ClockNote // the note that was stored last, or read at the start
	noteFails bool      // the last call of Note has failed
}

// ClockNote is what a node remembers about its clock over restarts.
type ClockNote struct {
	Seen    time.Time // the wall clock at a check, at most noteEvery before the last one
	Doubted bool      // the clock was in doubt then
}

const (
	maxDrift   = time.Minute    // how far the two clocks may drift apart between two checks; NTP adjusts by less
	maxAbsence = 24 * time.Hour // how long a node may have been down before its clock is in doubt
	noteEvery  = time.Minute    // how often the clock is noted
)

// NewDeleteTime returns a DeleteTime for a wall clock. The caller sets Note, and then calls Start.
func NewDeleteTime(wall func() time.Time, log *zap.Logger) *DeleteTime {
	began := time.Now()
	return &DeleteTime{wall: wall, monotonic: func() time.Duration { return time.Since(began) }, log: log}
}

// Start begins with the note of the last run, which is empty if the node is new. The clock may have jumped while the
// node was down, or just before. So it is in doubt if it is far ahead of the note: by maxAbsence, or by half the grace
// time if that is shorter.
func (d *DeleteTime) Start(last ClockNote, grace time.Duration) {
	d.lastWall = d.wall().Round(0)
	d.Last = d.monotonic()
	d.noted = last
	ahead := d.lastWall.Sub(last.Seen)
	switch {
	case last.Doubted:
		d.beginDoubt("the clock was in doubt when the node stopped, or the note about it is lost")
	case !last.Seen.IsZero() && ahead > min(maxAbsence, max(grace/2, maxDrift)):
		d.beginDoubt(fmt.Sprintf("the clock is %s ahead of when the node last ran", ahead.Round(time.Second)))
	}
	d.saveNote()
}

// Look checks whether the clock has jumped since the last call, and returns the clock's time.
func (d *DeleteTime) Look() time.Time {
	wall := d.wall().Round(0) // Round removes the monotonic reading
	now := d.monotonic()
	jump := wall.Sub(d.lastWall) - (now - d.Last)
	d.lastWall = wall
	d.Last = now
	if jump.Abs() > maxDrift {
		d.beginDoubt(fmt.Sprintf("the clock jumped by %s", jump.Round(time.Second)))
	}
	d.saveNote()
	return wall
}

// Trusted reports whether the clock is not in doubt, or had been steady for the time settle at the last check.
func (d *DeleteTime) Trusted(settle time.Duration) bool {
	return !d.doubted || d.Last-d.since >= settle
}

// EndDoubt trusts the clock again, also after the next start.
func (d *DeleteTime) EndDoubt() {
	d.doubted = false
	d.saveNote()
}

// beginDoubt stops trusting the clock, and logs why.
func (d *DeleteTime) beginDoubt(why string) {
	d.doubted = true
	d.since = d.Last
	d.log.Warn(why+": nothing is deleted for its age until the clock has been steady for a while; correct the clock if it is wrong",
		zap.Time("clock", d.lastWall))
}

// saveNote stores what the next start must know, if that has changed or is old. If it fails, a later check tries again.
func (d *DeleteTime) saveNote() {
	changed := d.noted.Doubted != d.doubted
	if !changed && d.lastWall.Sub(d.noted.Seen).Abs() < noteEvery {
		return
	}
	now := ClockNote{Seen: d.lastWall, Doubted: d.doubted}
	// The first note must be durable, because a start doubts nothing after the empty note of a new node.
	durable := changed || d.noted.Seen.IsZero()
	err := d.Note(now, durable)
	if err == nil {
		d.noted = now
	} else if !d.noteFails {
		// Log only the first of a series of failures, as every check tries again.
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

// ReadClock reads the note. It is empty if the node is new. If the file is missing or damaged, ReadClock returns an
// error, and a note that the clock is in doubt.
func (d *Dir) ReadClock() (ClockNote, error) {
	f, err := d.Fs.Open(clockFile)
	if err != nil {
		return ClockNote{Doubted: true}, err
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
		return ClockNote{Doubted: true}, fmt.Errorf("%s: %w", clockFile, err)
	}
	return ClockNote{Seen: seen, Doubted: belief == clockDoubt}, nil
}

// WriteClock stores a note. Without durable, a power cut may leave an older note, which only makes the next start more
// suspicious of the clock.
func (d *Dir) WriteClock(now ClockNote, durable bool) (err error) {
	if !durable {
		d = d.withoutReserve()
	}
	f, err := d.Fs.Open(clockFile)
	if errors.Is(err, fs.ErrNotExist) {
		// This call creates the file, so it syncs both the directory and the content.
		durable = true
		f, err = d.Fs.Create(clockFile)
		if err == nil {
			err = d.Fs.SyncDir(".")
		}
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	belief := clockBelief
	if now.Doubted {
		belief = clockDoubt
	}
	if _, err := f.WriteAt([]byte(now.Seen.UTC().Format(clockLayout)+" "+belief), 0); err != nil || !durable {
		return err
	}
	return f.Sync()
}
