package mirror

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"

	"github.com/tidewire/tidewire/internal/interop/natssize"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/proto/wire"
)

// natsLimits are the settings of a NATS stream that its retention does not show.
type natsLimits struct {
	PerSubject int64  `json:"max_msgs_per_subject"`
	Discard    string `json:"discard"`
	Rollups    bool   `json:"allow_rollup_hdrs"`
}

// checkRoom checks that a work queue or an interest stream stays within its limits, which begin to apply at its
// promotion. The target can hold messages that the source has deleted, and they could push out messages that the
// source still holds. checkRoom then returns ErrDropped. Limits drop the oldest messages first, so it counts only
// from the source's oldest message on. Both sides must have stopped changing.
func (c *comparison) checkRoom(ctx context.Context) error {
	st := c.source
	var limits natsLimits
	if err := json.Unmarshal([]byte(st.NatsSettings), &limits); err != nil {
		return atSource(err)
	}
	limits.PerSubject = cmp.Or(int64(st.KeepLatest), limits.PerSubject)
	dropsOldest := limits.Discard != "new" &&
		st.KeepLatest != 1 &&
		max(st.Retention.GetMaxRecords(), st.Retention.GetMaxBytes()) > 0
	displaces := dropsOldest || limits.PerSubject > 1
	if st.RemovesFinished == "" || !displaces {
		return nil
	}
	theirs, err := c.from.history(ctx, st, c.note)
	if err != nil {
		return atSource(err)
	}
	ours, err := c.to.history(ctx, c.target, c.note)
	if err != nil {
		return atTarget(err)
	}
	all := offsets.Range(theirs.Ranges[0])
	held, err := offsetsWithRecords(offsets.Set{all}, theirs.reader(ctx, 0, atSource))
	if err != nil || len(held) == 0 {
		return err
	}
	var records, bytes uint64 // at the target
	var extra uint64          // records that only the target has
	perSubject := make(map[string]int64)
	full := false
	counted := offsets.Set{{Start: held[0].Start, End: all.End}}
	err = eachRecord(counted, ours.reader(ctx, 0, atTarget), func(offset uint64, r *wire.Record) error {
		records++
		if !held.Has(offset) {
			extra++
		}
		bytes += uint64(natssize.Record(r))
		if limits.PerSubject > 1 {
			perSubject[string(r.Subject)]++
			full = full || perSubject[string(r.Subject)] > limits.PerSubject
		}
		return nil
	})
	above := func(count, limit uint64) bool { return dropsOldest && limit > 0 && count > limit }
	full = full || above(records, st.Retention.GetMaxRecords()) || above(bytes, st.Retention.GetMaxBytes())
	if err != nil || extra == 0 || !full {
		return err
	}
	return &roomError{extra: extra, oldest: held[0].Start}
}

// roomError says that a promotion could drop messages. It wraps ErrDropped.
type roomError struct {
	extra  uint64 // how many messages only the target has
	oldest uint64 // the offset of the source's oldest message
}

func (e *roomError) Error() string {
	return fmt.Sprintf("after the promotion, its limits could drop messages that the source holds, from sequence %d on: "+
		"the target also has %s that the source has deleted", e.oldest+1, prose.Plural(e.extra, "message"))
}

func (e *roomError) Unwrap() error { return ErrDropped }
