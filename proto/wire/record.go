package wire

import "unicode/utf8"

// MaxHeaderName is the length of the longest header name, in bytes.
const MaxHeaderName = 255

// Header is one header of a record. The name has 1 to MaxHeaderName bytes of UTF-8.
type Header struct{ Name, Value []byte }

// Record is one decoded record. Its slices refer to the raw records that it was read from.
type Record struct {
	OffsetDelta uint32 // offset minus that of the batch
	Time        int64  // Unix ms, by the producer's clock
	Subject     []byte
	Key         []byte // empty if there is none
	Value       []byte
	headers     []byte
	headerCount int
}

// HeaderCount returns the number of headers.
func (r *Record) HeaderCount() int { return r.headerCount }

// Headers yields the headers in the producer's order.
func (r *Record) Headers(yield func(Header) bool) {
	d := decoder{what: "headers", b: r.headers}
	for range r.headerCount {
		h := Header{Name: d.bytes("name"), Value: d.bytes("value")}
		if d.err != nil || !yield(h) {
			return
		}
	}
}

func (r *Record) checkHeaders() error {
	d := decoder{what: "record", b: r.headers}
	for range r.headerCount {
		if name := d.bytes("header name"); d.err == nil && !validHeaderName(name) {
			d.fail("a header name of %d bytes: it must have 1 to %d bytes of UTF-8", len(name), MaxHeaderName)
		}
		d.bytes("header value")
	}
	return d.done()
}

func validHeaderName(name []byte) bool {
	return len(name) > 0 && len(name) <= MaxHeaderName && utf8.Valid(name)
}

// Iterator reads the records of one batch. It copies the fields that it
// needs from the Batch, so that neither of them has to be on the heap.
type Iterator struct {
	rest     []byte
	subject  []byte
	baseTime int64
	last     int64 // offset delta of the last record read
	count    uint32
	span     uint32
	read     uint32 // number of records read
	mixed    bool
	filtered bool
	err      error
}

// Iterate returns an iterator at the first record of raw, which Raw returned.
func (h *Batch) Iterate(raw []byte) Iterator {
	return Iterator{
		rest:     raw,
		subject:  h.Subject,
		baseTime: h.BaseTime,
		last:     -1,
		count:    h.Count,
		span:     h.Span,
		mixed:    h.Mixed(),
		filtered: h.Filtered(),
	}
}

// Next reads the next record into r. It returns false if there is none, or if the record cannot be decoded. Err then
// returns the error.
func (it *Iterator) Next(r *Record) bool {
	if it.err != nil || it.read == it.count {
		if it.err == nil && len(it.rest) != 0 {
			it.err = malformed("batch", "%d bytes follow the last record", len(it.rest))
		}
		return false
	}
	if it.filtered {
		delta, n := uvarint(it.rest)
		if n <= 0 || delta >= uint64(it.span) || int64(delta) <= it.last {
			return it.fail("offset delta")
		}
		r.OffsetDelta = uint32(delta)
		it.rest = it.rest[n:]
		it.last = int64(delta)
	} else {
		r.OffsetDelta = it.read
	}
	length, n := uvarint(it.rest)
	if n <= 0 || length > uint64(len(it.rest)-n) {
		return it.fail("length")
	}
	end := n + int(length)
	b := it.rest[n:end:end] // so that a caller can append to Value safely
	it.rest = it.rest[end:]

	delta, n := varint(b)
	if n <= 0 {
		return it.fail("time delta")
	}
	b = b[n:]
	r.Time = it.baseTime + delta
	if it.mixed {
		r.Subject, b = cut(b)
		if len(r.Subject) == 0 || len(r.Subject) > MaxSubject {
			return it.fail("subject")
		}
	} else {
		r.Subject = it.subject
	}
	if len(b) >= 2 && b[0]|b[1] == 0 { // there is neither a key nor a header, as in most records
		r.Key = b[:0:0]
		r.Value = b[2:]
		r.headers = nil
		r.headerCount = 0
		it.read++
		return true
	}
	r.Key, b = cut(b)
	if b == nil {
		return it.fail("key")
	}
	count, n := uvarint(b)
	if n <= 0 || count > uint64(len(b)-n)/2 {
		return it.fail("header count")
	}
	b = b[n:]
	r.headerCount = int(count)
	r.headers = b
	for range count {
		for range 2 { // name, value
			_, b = cut(b)
			if b == nil {
				return it.fail("headers")
			}
		}
	}
	r.headers = r.headers[:len(r.headers)-len(b)]
	r.Value = b
	it.read++
	return true
}

// Err returns the error that ended the iteration early, or nil.
func (it *Iterator) Err() error { return it.err }

func (it *Iterator) fail(field string) bool {
	it.err = malformed("record", "%s of record %d does not decode", field, it.read)
	return false
}

// cut returns the bytes field at the start of b, and the rest. If the field cannot be decoded, rest is nil; otherwise
// it is never nil.
func cut(b []byte) (field, rest []byte) {
	n, size := uvarint(b)
	if size <= 0 || n > uint64(len(b)-size) {
		return nil, nil
	}
	end := size + int(n)
	return b[size:end:end], b[end:]
}
