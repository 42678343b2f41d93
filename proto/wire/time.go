package wire

import "fmt"

// The times that a record may have, in Unix ms: the years 1 to 9999, which RFC 3339 and protobuf can express. The first
// millisecond is left out, because Go's zero time means "no time".
const (
	MinTime = -62_135_596_800_000 + 1
	MaxTime = 253_402_300_800_000 - 1
)

// ClampTime returns the nearest time that a record may have. Records of older versions and of mirrors can have others.
func ClampTime(ms int64) int64 { return min(max(ms, MinTime), MaxTime) }

// CheckTime returns an *Error unless a record may have this time.
func CheckTime(ms int64) error {
	if ms == ClampTime(ms) {
		return nil
	}
	return &Error{
		Code:    CodeBadBatch,
		Message: fmt.Sprintf("the timestamp %d is outside the years 1 to 9999: give it in milliseconds since 1970", ms),
	}
}

// CheckTimes returns the error of CheckTime if a record of the batch has an invalid time. It does not read the records:
// call Check first, which notes such a time.
func (h *Batch) CheckTimes() error { return CheckTime(h.badTime) }
