package prose

import (
	"testing"
	"time"
)

func TestText(t *testing.T) {
	for _, x := range []struct{ got, want string }{
		{Count(0), "0"}, {Count(999), "999"}, {Count(1000), "1,000"}, {Count(uint64(1<<64 - 1)), "18,446,744,073,709,551,615"},
		{Size(0), "0 B"}, {Size(1023), "1023 B"}, {Size(1024), "1.00 KiB"}, {Size(150 << 10), "150 KiB"}, {Size(uint64(1<<64 - 1)), "16.0 EiB"},
		{Rate(3.14159), "3.14/s"}, {Rate(999), "999/s"}, {Rate(9999), "9999/s"}, {Rate(12345), "12.3 k/s"}, {Rate(1.5e6), "1.50 M/s"},
		{Span(0), "0.0 µs"}, {Span(1500), "1.5 µs"}, {Span(412 * time.Microsecond), "412 µs"}, {Span(1250 * time.Microsecond), "1.25 ms"},
		{Span(12 * time.Second), "12.0 s"}, {Span(90 * time.Second), "1m30s"},
		{Plural(1, "record"), "1 record"}, {Plural(0, "record"), "0 records"}, {Numbered(2, "batch", "batches"), "2 batches"},
	} {
		if x.got != x.want {
			t.Errorf("got %q, want %q", x.got, x.want)
		}
	}
}

func TestDuration(t *testing.T) {
	for d, want := range map[time.Duration]string{48 * time.Hour: "2d", 36 * time.Hour: "36h", 90 * time.Minute: "90m", 90 * time.Second: "1m30s"} {
		if got := Duration(d); got != want {
			t.Errorf("%v: %q, want %q", d, got, want)
		}
	}
}
