package replica

import (
	"fmt"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// AwaitsRestore reports whether a running restore has not reached start yet. Until the restore ends, the high watermark
// is not the end of the log, so the reader waits. Ask before Confirm: the restore can end after the leader has answered.
func (p *Partition) AwaitsRestore(start wire.Start) bool {
	return start.From == wire.FromOffset && p.Stream().FromBackup() && start.Value > p.High()
}

// NotRestoredError has a client ask again for an offset for which AwaitsRestore is true.
func (p *Partition) NotRestoredError(offset uint64) error {
	return &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: time.Second / 2, About: p.About(""),
		Message: fmt.Sprintf("%v is being restored from a backup, which has not reached offset %d: try again", p, offset)}
}
