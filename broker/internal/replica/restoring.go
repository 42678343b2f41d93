package replica

import "github.com/tidewire/tidewire/proto/wire"

// AwaitsRestore reports whether a running restore has not reached start yet. Until the restore ends, the high watermark
// is not the end of the log, so a subscription waits. A fetch gets BeyondError, because its client may have only an
// offset, and would not notice if new records passed that between two fetches.
func (p *Partition) AwaitsRestore(start wire.Start) bool {
	return start.From == wire.FromOffset && p.Stream().FromBackup() && start.Value > p.High()
}
