package env

import (
	"errors"
	"fmt"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// sourceRefusal returns the error for records that a partition refuses because of their source.
func sourceRefusal(e *raft.SourceError) *wire.Error {
	we := &wire.Error{Value: e.Sequence, Records: wire.Bitmap(e.Records), Consumer: e.Source.Consumer}
	switch {
	case errors.Is(e, raft.ErrSourceConflict):
		we.Code = wire.CodeSourceConflict
		we.Message = fmt.Sprintf("the import has stored another record with sequence %d: use another id for another input",
			e.Sequence)
	case errors.Is(e, raft.ErrSourceFull):
		we.Code = wire.CodeLimit
		we.Value = uint64(e.Limit)
		remedy := "finish that work, or redrive or discard failed jobs"
		if e.Source.IsImport() {
			remedy = "store its progress first"
		}
		we.Message = fmt.Sprintf("the partition remembers %d records of unfinished work, so it takes no more from %v: %s",
			e.Limit, e.Source, remedy)
	case errors.Is(e, raft.ErrSourceSilent):
		we.Code = wire.CodeUndecided
		we.Value = 0
		we.Message = fmt.Sprintf("the result of offset %d may be late, and no leader says how far %v is: "+
			"process the record again when `tidewire why` finds that partition healthy", e.Sequence, e.Source)
	default:
		we.Code = wire.CodeSourceFinished
		we.Message = fmt.Sprintf("%v has finished sequence %d, so the record is not stored", e.Source, e.Sequence)
	}
	return we
}
