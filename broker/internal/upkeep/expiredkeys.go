package upkeep

import (
	"context"
	"crypto/rand"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// endsExpiry reports whether an update of a stream would bring expired values back.
//
// In a KV bucket with scattered keys, values past the maximum age are hidden, but may still be on the disk. Retention
// may already have deleted their tombstones in other partitions. If the update raises the maximum age or seals the
// stream, readers would see those values again, so purgeExpired must delete them first.
func endsExpiry(st *catalog.Stream, u *catalog.StreamUpdate) bool {
	oldAge := st.Retention.MaxAge
	longer := u.Retention != nil && (u.Retention.MaxAge == 0 || u.Retention.MaxAge > oldAge)
	hidesExpired := replica.Scattered(st) && oldAge > 0 && !st.Sealed && !st.FromBackup()
	return hidesExpired && (longer || u.Seal)
}

// purgeExpired deletes the records that are past the maximum age, in all partitions up to the same time.
func (jb *Jobs) purgeExpired(ctx context.Context, st *catalog.Stream) error {
	now, trusted := jb.Now()
	if !trusted { // a wrong clock would delete values that have not expired
		return &wire.Error{
			Code:       wire.CodeOverloaded,
			Bits:       wire.ErrorRetriable,
			RetryAfter: time.Second,
			Message: "the stream was not changed, because its expired values would return, and the node deletes none while it " +
				"distrusts its clock: correct the clock if it is wrong, and use another node or wait for streams.clock-settle",
		}
	}
	before := wire.Start{From: wire.FromTime, Value: uint64(max(now.Add(-st.Retention.MaxAge).UnixMilli(), 0))}
	e := api.Erase{ID: unwatchedPrefix + rand.Text(), Stream: st.ID, Before: &before}
	if _, err := jb.eraseEverywhere(ctx, eraseRequest{Stream: st.ID, Begin: &e}); err != nil {
		return &wire.Error{
			Code:       wire.CodeOverloaded,
			Bits:       wire.ErrorRetriable,
			RetryAfter: time.Second,
			Message: fmt.Sprintf(
				"the stream was not changed, because its expired values would return, and cannot be deleted now: %v; try again", err),
		}
	}
	return nil
}
