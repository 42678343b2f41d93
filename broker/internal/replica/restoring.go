package replica

import "github.com/tidewire/tidewire/proto/wire"

// AwaitsRestore reports whether a reader wants to start at an offset that a running restore has not reached yet. Until
// the restore ends, the high watermark is not the end of the log, so a subscription waits.
//
// A fetch gets BeyondError instead of an empty answer. The restore may end below its offset, and new records may then
// pass that offset between two fetches. The client would not notice that it has skipped them.
func (p *Partition) AwaitsRestore(start wire.Start) bool {
	return start.From == wire.FromOffset && p.Stream().FromBackup() && start.Value > p.High()
}
