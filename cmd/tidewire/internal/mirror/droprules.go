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
	c, err := rulesOf(st)
	// The standby of a work queue or interest stream applies no limits.
	if err == nil && countsMessages(st) && st.RemovesFinished != "" {
		c.perKey = 0
		c.maxRecords = 0
		c.maxSize = 0
	}
	return c, atSource(err)
}

// rulesOf returns dropRules with the rules of a stream, and no records.
func rulesOf(st *adminv1.Stream) (*dropRules, error) {
	c := &dropRules{
		perKey:    st.KeepLatest,
		compacted: st.KeepLatest > 0,
		newest:    make(newest),
		keyEnds:   make(map[[sha256.Size]byte]uint64),
	}
	if !countsMessages(st) {
		return c, nil
	}
	var limits natsLimits
	if err := json.Unmarshal([]byte(st.NatsSettings), &limits); err != nil {
		return nil, err
	}
	c.rollups = limits.Rollups
	limited := st.Retention.GetMaxRecords() > 0 || st.Retention.GetMaxBytes() > 0
	dropsOldest := limited && limits.Discard != "new" && !st.Sealed
	c.limitDropsHistory = dropsOldest && st.KeepLatest > 1
	c.perKey = cmp.Or(st.KeepLatest, uint32(min(max(limits.PerSubject, 0), 1<<31)))
	if !st.KeepsWhenFull && !st.Sealed {
		c.maxRecords = st.Retention.GetMaxRecords()
		c.maxSize = st.Retention.GetMaxBytes()
	}
	return c, nil
}

// add takes a record of the new primary into account.
func (c *dropRules) add(offset uint64, r *wire.Record, f fate) {
	if f == expires { // the standby may not get it
		return
	}
	c.records++
	c.size += uint64(natssize.Record(r))
	if c.perKey > 0 {
		c.newest.add(offset, r, c.perKey)
	}
	switch rollup := c.rollupOf(r); {
	case rollup == "all":
		c.allEnd = offset
	case rollup == "sub", f == endsKey && c.compacted:
		c.keyEnds[keyOf(r)] = offset
	}
}

// rollupOf returns the record's Nats-Rollup header, or "" if it has none or the stream allows no rollups.
func (c *dropRules) rollupOf(r *wire.Record) string {
	for h := range r.Headers {
		if c.rollups && string(h.Name) == "Nats-Rollup" {
			return string(h.Value)
		}
	}
	return ""
}

// displace reports whether the added records drop r: by newer values of its key, a tombstone or a rollup.
func (c *dropRules) displace(offset uint64, r *wire.Record) bool {
	return c.replaced(offset, r) || offset < max(c.keyEnds[keyOf(r)], c.allEnd)
}

// replaced reports whether r's key has so many newer records that r exceeds the limit per key.
func (c *dropRules) replaced(offset uint64, r *wire.Record) bool {
	newer := c.newest[keyOf(r)]
	return c.perKey > 0 && len(newer) == int(c.perKey) && offset < newer[0]
}

// leaveNoRoom reports whether the added records fill the stream's limits so far that an older message of that size
// is dropped.
func (c *dropRules) leaveNoRoom(size uint64) bool {
	tooMany := c.maxRecords > 0 && c.records >= c.maxRecords
	tooLarge := c.maxSize > 0 && c.size+size > c.maxSize
	return tooMany || tooLarge
}
