package disk

import (
	"encoding/json"
	"errors"
	"io/fs"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/internal/catalog"
)

// GraceTime counts for how long this node has run since it learned that a stream is deleted. At least that much time
// has really passed, whatever the wall clock says. So the grace time of a stream ends even if every start puts the
// clock in doubt (DeleteTime).
//
// The counts are in graceFile. If it is lost or old, deleted streams only stay longer. Only upkeep.Jobs.Run uses a
// GraceTime.
type GraceTime struct {
	data *Dir
	log  *zap.Logger

	waits      map[uint64]graceWait // by the id of the stream
	unsaved    time.Duration        // what was counted since the last attempt to save
	saveFailed bool
}

// graceWait is the count of one deleted stream.
type graceWait struct {
	Deleted int64         `json:"deleted"` // as in catalog.Stream; the count restarts if the stream is deleted again
	Ran     time.Duration `json:"ran_ns"`
}

// graceFile holds GraceTime.waits as JSON.
const graceFile = "grace"

// LoadGraceTime reads the counts of the last run.
func LoadGraceTime(data *Dir, log *zap.Logger) *GraceTime {
	g := &GraceTime{data: data, log: log}
	b, err := readAll(data.Fs, graceFile)
	if err == nil {
		err = json.Unmarshal(b, &g.waits)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		g.waits = nil
		log.Warn("the file with the grace times cannot be read: deleted streams may stay longer", zap.Error(err))
	}
	return g
}

// Count adds passed, the time since the last call on the monotonic clock, to the streams that were deleted then and
// still are.
func (g *GraceTime) Count(streams map[uint64]*catalog.Stream, passed, grace time.Duration) {
	waits := make(map[uint64]graceWait)
	for id, st := range streams {
		switch w := g.waits[id]; {
		case st.Deleted == 0:
		case st.Deleted == w.Deleted:
			waits[id] = graceWait{Deleted: w.Deleted, Ran: w.Ran + passed}
		default:
			waits[id] = graceWait{Deleted: st.Deleted}
		}
	}
	if len(waits) > 0 || len(g.waits) > 0 {
		g.unsaved += passed
	}
	g.waits = waits
	if g.unsaved >= min(noteEvery, grace/20) { // a kill loses no more than that
		g.Save()
	}
}

// Over reports whether the node has run for the grace time since the stream was deleted.
func (g *GraceTime) Over(st *catalog.Stream, grace time.Duration) bool {
	w := g.waits[st.ID]
	return w.Deleted == st.Deleted && w.Ran >= grace
}

// Save stores the counts, if they have changed.
func (g *GraceTime) Save() {
	if g.unsaved == 0 {
		return
	}
	b, err := json.Marshal(g.waits)
	if err == nil {
		err = g.data.withoutReserve().Replace(graceFile, b)
	}
	if err != nil && !g.saveFailed {
		g.log.Warn("the grace times of deleted streams could not be stored for the next start", zap.Error(err))
	}
	g.unsaved = 0
	g.saveFailed = err != nil
}
