package testenv

import (
	"testing"
	"time"
	unsafe "unsafe"
)

// Stepped returns at as a wall clock that is wrong by that many seconds would have shown it. Package time cannot
// change the wall reading alone. It keeps the seconds in the first word of a Time, above 30 bits of nanoseconds.
func Stepped(t testing.TB, at time.Time, seconds int64) time.Time {
	wrong := at
	*(*int64)(unsafe.Pointer(&wrong)) += seconds << 30
	if wrong.Unix()-at.Unix() != seconds || !wrong.Equal(at) {
		t.Fatalf("the layout of time.Time has changed: %v became %v", at, wrong)
	}
	return wrong
}
