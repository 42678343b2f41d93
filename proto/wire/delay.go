package wire

import (
	"bytes"
	"errors"
	"fmt"
	"time"
)

// DelayHeader is the header of a record that queues deliver later. Its value is the delay in milliseconds, in decimal
// digits. The time begins when the node stores the record. Other readers get the record at once.
const DelayHeader = "Tidewire-Delay"

var delayHeader = []byte(DelayHeader)

// Delay returns the delay of the record in milliseconds. It returns 0 if the record has none, or if the header is not a
// number.
func (r *Record) Delay() int64 {
	if r.headerCount > 0 {
		for h := range r.Headers {
			if bytes.Equal(h.Name, delayHeader) {
				return parseMillis(h.Value)
			}
		}
	}
	return 0
}

// MayDelay is a fast check of raw, the result of Batch.Raw. If it returns false, no record has a delay. True may be
// wrong, rarely.
func MayDelay(raw []byte) bool { return bytes.Contains(raw, delayHeader) }

// CheckDelay reports whether a record with these headers has a delay. It returns an *Error if the delay is not a
// number, or if the record would be gone before it is due. maxAge is that of the stream; 0: none.
func CheckDelay(headers []Header, maxAge time.Duration) (delayed bool, err error) {
	first := func(name []byte) (value []byte, d time.Duration, found bool) {
		for _, h := range headers {
			if bytes.Equal(h.Name, name) {
				return h.Value, time.Duration(parseMillis(h.Value)) * time.Millisecond, true
			}
		}
		return nil, 0, false
	}
	digits, delay, found := first(delayHeader)
	if delay == 0 {
		notANumber := len(digits) == 0 || len(bytes.TrimLeft(digits, "0")) > 0 // anything but a written zero
		if found && notANumber {
			err = &Error{
				Code:    CodeMalformed,
				Message: "the header " + DelayHeader + " is not a number of milliseconds: write 600000 for ten minutes",
			}
		}
		return false, err
	}
	_, ttl, _ := first(ttlHeader)
	switch {
	case maxAge > 0 && delay >= maxAge:
		err = &Error{
			Code:   CodeLimit,
			Detail: DetailNeverDue,
			Value:  uint64(maxAge.Milliseconds()),
			Message: fmt.Sprintf(
				"retention would delete this record"+beforeDue+"%s, and the stream keeps records for %s; shorten the delay, or raise --max-age",
				delay, maxAge),
		}
	case ttl > 0 && delay >= ttl:
		err = &Error{
			Code:   CodeLimit,
			Detail: DetailNeverDue,
			Value:  uint64(ttl.Milliseconds()),
			Message: fmt.Sprintf(
				"this record would expire"+beforeDue+"%s, and its time to live of %s begins when it is stored", delay, ttl),
		}
	}
	return true, err
}

const beforeDue = " before it is due: its delay is "

// IsNeverDue reports whether err is the LIMIT error of CheckDelay, also if a node has sent it: the record would be gone
// before it is due. Unlike an exhausted quota, this error does not go away with time.
func IsNeverDue(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Code == CodeLimit && e.Detail == DetailNeverDue
}
