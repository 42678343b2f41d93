package mirror

import (
	"time"

	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

// fate says whether a record is about to disappear without a purge. Each cluster removes such records by itself, at
// its own time, so a difference in them is no error.
type fate int

const (
	lasts   fate = iota // it stays
	expires             // its Nats-TTL header ends within expirySlack, or has ended
	endsKey             // it is a tombstone, or its native TTL ends that soon; the older records of its key disappear too
)

// fateOf returns the fate of a record that was stored at the given time.
func fateOf(r *wire.Record, stored time.Time) fate {
	ttl := time.Duration(r.TTL()) * time.Millisecond
	afterTTL := endsKey
	for h := range r.Headers {
		switch value := string(h.Value); string(h.Name) {
		case wire.DeletedHeader:
			return endsKey
		case "Nats-TTL":
			afterTTL = expires
			ttl, _ = time.ParseDuration(value)
			if ttl == 0 {
				ttl, _ = time.ParseDuration(value + "s") // a plain number means seconds; "never" gives 0
			}
		}
	}
	if ttl > 0 && time.Until(stored.Add(ttl)) < expirySlack {
		return afterTTL
	}
	return lasts
}

// eachFate calls f for records as eachRecord does, and also passes each record's fate.
func eachFate(among offsets.Set, read reader, f func(uint64, *wire.Record, fate) error) error {
	// Only a run says when its records were stored. So keep the runs of the last read; runs[0] has the current record.
	var runs []wire.Run
	remembering := func(from, end uint64) (_ []wire.Run, next uint64, err error) {
		runs, next, err = read(from, end)
		return runs, next, err
	}
	return eachRecord(among, remembering, func(offset uint64, r *wire.Record) error {
		for len(runs) > 1 && runs[1].Base <= offset {
			runs = runs[1:]
		}
		return f(offset, r, fateOf(r, time.UnixMilli(int64(runs[0].Time))))
	})
}
