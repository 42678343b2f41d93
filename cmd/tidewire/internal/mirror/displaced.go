package mirror

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"

	"github.com/tidewire/tidewire/internal/offsets"
	"github.com/tidewire/tidewire/internal/prose"
	"github.com/tidewire/tidewire/proto/wire"
)

// natsLimits are the settings of a NATS stream that its retention does not show.
type natsLimits struct {
	PerSubject int64  `json:"max_msgs_per_subject"`
	Discard    string `json:"discard"`
	TTL        bool   `json:"allow_msg_ttl"`
}

// checkDisplaced returns ErrDropped if messages that only the source has deleted take the room of others at the standby.
// The source is read-only and has settled, and the standby has all its records and acks.
func (s *Standby) checkDisplaced(ctx context.Context, p *Pair) error {
	st := p.Source
	if st.NatsSettings == "" || st.Partitions > 1 {
		return nil
	}
	var limits natsLimits
	if err := json.Unmarshal([]byte(st.NatsSettings), &limits); err != nil {
		return atSource(err)
	}
	limits.PerSubject = cmp.Or(int64(st.KeepLatest), limits.PerSubject)
	dropsOldest := limits.Discard != "new" && st.KeepLatest != 1 && max(st.Retention.GetMaxRecords(), st.Retention.GetMaxBytes()) > 0
	if !dropsOldest && limits.PerSubject <= 1 {
		return nil
	}
	saved, err := s.Source.saveConsumers(ctx, route{source: st.Id, partitions: 1})
	if err != nil {
		return atSource(err)
	}
	if part := saved.partitions[0]; part.err != nil || part.removals == 0 {
		return part.err
	}
	m := &Mirror{Name: p.Name, Target: s.Target, target: p.Target, partitions: make([]partition, 1), Note: func(string) {}}
	m.Source = m.FromTidewire(s.Source)
	if m.source, err = m.Source.Describe(ctx); err != nil {
		return atSource(err)
	}
	if st.RemovesFinished != "" {
		return m.checkRoom(ctx, limits, dropsOldest)
	}
	lacks, err := m.lacking(ctx, limits.PerSubject > 1)
	if err != nil || len(lacks) == 0 {
		return err
	}
	if limits.TTL || st.Retention.GetMaxAge().AsDuration() > 0 { // the source has to remove what has expired since
		sleep(ctx, expirySlack)
		if _, err := s.Source.settle(ctx, st); err != nil {
			return atSource(err)
		}
	}
	if lacks, err = present(lacks, (&copier{Mirror: m}).sourceReader(ctx, m.source)); err != nil || len(lacks) == 0 {
		return err
	}
	return droppedError(lacks)
}

// mostOverhead is more than a node adds to a message, and to each of its headers, when it applies max_bytes.
const mostOverhead = 48

// checkRoom is checkDisplaced for a work queue or an interest stream, whose limits begin to apply at its promotion. Limits
// drop the oldest messages first, so only those count that follow the oldest one of the source.
func (m *Mirror) checkRoom(ctx context.Context, limits natsLimits, dropsOldest bool) error {
	c, all := &copier{Mirror: m, id: m.target.Id}, offsets.Range(m.source.Ranges[0])
	if err := c.send(ctx, nil, 0, 0); err != nil { // then its log shows what it holds
		return err
	}
	held, err := present(offsets.Set{all}, c.sourceReader(ctx, m.source))
	if err != nil || len(held) == 0 {
		return err
	}
	var extra, records, bytes uint64
	perSubject, full := make(map[string]int64), false
	err = eachRecord(offsets.Set{{Start: held[0].Start, End: all.End}}, c.targetReader(ctx), func(offset uint64, r *wire.Record) error {
		if records++; !held.Has(offset) {
			extra++
		}
		bytes += uint64(mostOverhead + len(r.Subject) + len(r.Key) + len(r.Value))
		for h := range r.Headers {
			bytes += uint64(mostOverhead + len(h.Name) + len(h.Value))
		}
		if limits.PerSubject > 1 {
			perSubject[string(r.Subject)]++
			full = full || perSubject[string(r.Subject)] > limits.PerSubject
		}
		return nil
	})
	above := func(count, limit uint64) bool { return dropsOldest && limit > 0 && count > limit }
	full = full || above(records, m.target.Retention.GetMaxRecords()) || above(bytes, m.target.Retention.GetMaxBytes())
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
