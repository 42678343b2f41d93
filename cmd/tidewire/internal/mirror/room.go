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

// checkRoom returns ErrDropped if a work queue or an interest stream could drop messages that its source holds, when its
// limits begin to apply at its promotion. Limits drop the oldest messages first, so only those count that follow the oldest
// one of the source. Both sides have settled.
func (h *holding) checkRoom(ctx context.Context) error {
	st := h.source
	var limits natsLimits
	if err := json.Unmarshal([]byte(st.NatsSettings), &limits); err != nil {
		return atSource(err)
	}
	limits.PerSubject = cmp.Or(int64(st.KeepLatest), limits.PerSubject)
	dropsOldest := limits.Discard != "new" && st.KeepLatest != 1 && max(st.Retention.GetMaxRecords(), st.Retention.GetMaxBytes()) > 0
	displaces := dropsOldest || limits.PerSubject > 1
	if st.RemovesFinished == "" || !displaces {
		return nil
	}
	theirs, err := h.from.history(ctx, st, h.note)
	if err != nil {
		return atSource(err)
	}
	ours, err := h.to.history(ctx, h.target, h.note)
	if err != nil {
		return atTarget(err)
	}
	all := offsets.Range(theirs.Ranges[0])
	held, err := present(offsets.Set{all}, theirs.reader(ctx, 0, atSource))
	if err != nil || len(held) == 0 {
		return err
	}
	var extra, records, bytes uint64
	perSubject := make(map[string]int64)
	full := false
	err = eachRecord(offsets.Set{{Start: held[0].Start, End: all.End}}, ours.reader(ctx, 0, atTarget), func(offset uint64, r *wire.Record) error {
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
	return &roomError{extra, held[0].Start}
}

// roomError is ErrDropped before it happens.
type roomError struct{ extra, oldest uint64 }

func (e *roomError) Error() string {
	return fmt.Sprintf("after the promotion, its limits could drop messages that the source holds, from sequence %d on: "+
		"the target also has %s that the source has deleted", e.oldest+1, prose.Plural(e.extra, "message"))
}

func (e *roomError) Unwrap() error { return ErrDropped }
