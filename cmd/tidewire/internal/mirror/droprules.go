package mirror

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"

	"github.com/tidewire/tidewire/internal/interop/natssize"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// dropRules decides which older records of a partition a stream drops in favour of newer ones. It has the rules of the
// stream, and a summary of the newer records, which add collects.
type dropRules struct {
	// The rules.
	perKey              uint32 // how many records of a key the stream keeps; 0: all
	rollups, compacted  bool
	maxRecords, maxSize uint64
	limitDropsHistory   bool // a limit by size or number drops older values of keys

	// The records.
	newest        newest
	keyEnds       map[[sha256.Size]byte]uint64 // the offset of the last tombstone or rollup of each key
	allEnd        uint64                       // the offset of the last rollup of the entire stream
	records, size uint64
}

// standbyRulesOf returns dropRules with the rules that a standby of the stream applies, and no records.
func standbyRulesOf(st *adminv1.Stream) (*dropRules, error) {
	rules, err := rulesOf(st)
	// The standby of a work queue or interest stream applies no limits.
	if err == nil && countsMessages(st) && st.RemovesFinished != "" {
		rules.perKey = 0
		rules.maxRecords = 0
		rules.maxSize = 0
	}
	return rules, atSource(err)
}

// rulesOf returns dropRules with the rules of a stream, and no records.
func rulesOf(st *adminv1.Stream) (*dropRules, error) {
	rules := &dropRules{
		perKey:    st.KeepLatest,
		compacted: st.KeepLatest > 0,
		newest:    make(newest),
		keyEnds:   make(map[[sha256.Size]byte]uint64),
	}
	if !countsMessages(st) {
		return rules, nil
	}
	var limits natsLimits
	if err := json.Unmarshal([]byte(st.NatsSettings), &limits); err != nil {
		return nil, err
	}
	rules.rollups = limits.Rollups
	limited := st.Retention.GetMaxRecords() > 0 || st.Retention.GetMaxBytes() > 0
	dropsOldest := limited && limits.Discard != "new" && !st.Sealed
	rules.limitDropsHistory = dropsOldest && st.KeepLatest > 1
	rules.perKey = cmp.Or(st.KeepLatest, uint32(min(max(limits.PerSubject, 0), 1<<31)))
	if !st.KeepsWhenFull && !st.Sealed {
		rules.maxRecords = st.Retention.GetMaxRecords()
		rules.maxSize = st.Retention.GetMaxBytes()
	}
	return rules, nil
}

// add takes a record of the new primary into account.
func (rules *dropRules) add(offset uint64, r *wire.Record, f fate) {
	if f == expires { // the standby may not get it
		return
	}
	rules.records++
	rules.size += uint64(natssize.Record(r))
	if rules.perKey > 0 {
		rules.newest.add(offset, r, rules.perKey)
	}
	switch rollup := rules.rollupOf(r); {
	case rollup == "all":
		rules.allEnd = offset
	case rollup == "sub", f == endsKey && rules.compacted:
		rules.keyEnds[keyOf(r)] = offset
	}
}

// rollupOf returns the record's Nats-Rollup header, or "" if it has none or the stream allows no rollups.
func (rules *dropRules) rollupOf(r *wire.Record) string {
	for h := range r.Headers {
		if rules.rollups && string(h.Name) == "Nats-Rollup" {
			return string(h.Value)
		}
	}
	return ""
}

// displaces reports whether the added records drop r: by newer values of its key, a tombstone or a rollup.
func (rules *dropRules) displaces(offset uint64, r *wire.Record) bool {
	return rules.replaced(offset, r) || offset < max(rules.keyEnds[keyOf(r)], rules.allEnd)
}

// replaced reports whether r's key has so many newer records that r exceeds the limit per key.
func (rules *dropRules) replaced(offset uint64, r *wire.Record) bool {
	newer := rules.newest[keyOf(r)]
	return rules.perKey > 0 && len(newer) == int(rules.perKey) && offset < newer[0]
}

// leavesNoRoom reports whether the added records fill the stream's limits so far that an older message of that size
// is dropped.
func (rules *dropRules) leavesNoRoom(size uint64) bool {
	tooMany := rules.maxRecords > 0 && rules.records >= rules.maxRecords
	tooLarge := rules.maxSize > 0 && rules.size+size > rules.maxSize
	return tooMany || tooLarge
}
