package wire

import "bytes"

// TTLHeader is the header of a record that expires. Its value is the time to live in milliseconds, in decimal digits.
// The time begins when the node stores the record.
const TTLHeader = "Tidewire-TTL"

var ttlHeader = []byte(TTLHeader)

// TTL returns the time to live of the record in milliseconds. It returns 0 if the record does not expire, or if the
// header is not a number above 0.
func (r *Record) TTL() int64 {
	for h := range r.Headers {
		if bytes.Equal(h.Name, ttlHeader) {
			return parseMillis(h.Value)
		}
	}
	return 0
}

// maxTTL is 100 years. Nothing overflows below it.
const maxTTL = 100 * 366 * 24 * 3600 * 1000

// parseMillis parses a decimal number of milliseconds, capped at maxTTL. It returns 0 if digits is not a number.
func parseMillis(digits []byte) (ms int64) {
	for _, c := range digits {
		if c < '0' || c > '9' {
			return 0
		}
		ms = ms*10 + int64(c-'0')
		if ms > maxTTL {
			return maxTTL
		}
	}
	return ms
}

// Expired reports whether the record's TTL has ended at the time now. stored is when it was stored. Both are Unix ms.
func (r *Record) Expired(stored, now int64) bool {
	if r.headerCount == 0 {
		return false
	}
	ttl := r.TTL()
	return ttl > 0 && stored+ttl <= now
}

// MayExpire is a fast check of raw, the result of Batch.Raw. If it returns false, no record has a TTL. True may be
// wrong, rarely.
func MayExpire(raw []byte) bool { return bytes.Contains(raw, ttlHeader) }
