//go:build !race

package cli

import (
	"bytes"
	"errors"
	"io"
	"reflect"
	"strings"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/text/prose"
)

func TestParseFrom(t *testing.T) {
	zone := time.FixedZone("", 2*3600)
	now := time.Date(2026, 11, 22, 12, 0, 0, 0, zone)
	for _, x := range []struct {
		s    string
		want client.Start
	}{
		{"first", client.FromFirst()},
		{"last", client.FromLast()},
		{"next", client.FromNext()},
		{"0", client.FromOffset(0)},
		{"4711", client.FromOffset(4711)},
		{"18446744073709551615", client.FromOffset(1<<64 - 1)},
		{"10m", client.FromTime(now.Add(-10 * time.Minute))},
		{"1h30m", client.FromTime(now.Add(-90 * time.Minute))},
		{"7d", client.FromTime(now.Add(-7 * 24 * time.Hour))},
		{"-1h", client.FromTime(now.Add(-time.Hour))},
		{"1h ago", client.FromTime(now.Add(-time.Hour))},
		{"2 days ago", client.FromTime(now.Add(-48 * time.Hour))},
		{"@1795336245", client.FromTime(time.Unix(1795336245, 0))},
		{"today", client.FromTime(time.Date(2026, 11, 22, 0, 0, 0, 0, zone))},
		{"Yesterday 18:30", client.FromTime(time.Date(2026, 11, 21, 18, 30, 0, 0, zone))},
		{"FIRST", client.FromFirst()},
		{"offset:20261122", client.FromOffset(20261122)},
		{"20261322", client.FromOffset(20261322)}, // no date
		{"2026", client.FromOffset(2026)},
		{"2w", client.FromTime(now.Add(-14 * 24 * time.Hour))},
		{"2026-11-22T08:00:00Z", client.FromTime(time.Date(2026, 11, 22, 8, 0, 0, 0, time.UTC))},
		{"2026-11-22T08:00:00.25+01:00", client.FromTime(time.Date(2026, 11, 22, 7, 0, 0, 250e6, time.UTC))},
		{"2026-11-22T08:00:00", client.FromTime(time.Date(2026, 11, 22, 8, 0, 0, 0, zone))},
		{"2026-11-22 08:00:00", client.FromTime(time.Date(2026, 11, 22, 8, 0, 0, 0, zone))},
		{"2026-11-22 08:00", client.FromTime(time.Date(2026, 11, 22, 8, 0, 0, 0, zone))},
		{"2026-11-22T08:00Z", client.FromTime(time.Date(2026, 11, 22, 8, 0, 0, 0, time.UTC))},
		{"2026-11-22 08:00 UTC", client.FromTime(time.Date(2026, 11, 22, 8, 0, 0, 0, time.UTC))},
		{"2026-11-22 08:00:00 +0100", client.FromTime(time.Date(2026, 11, 22, 7, 0, 0, 0, time.UTC))},
		{"2026-11-22 08:00:00.5+01", client.FromTime(time.Date(2026, 11, 22, 7, 0, 0, 500e6, time.UTC))},  // PostgreSQL
		{"2026-11-22 08:00:00 +0100 CET", client.FromTime(time.Date(2026, 11, 22, 7, 0, 0, 0, time.UTC))}, // Go
		{"2026-11-22 08:00:00 +0000 UTC", client.FromTime(time.Date(2026, 11, 22, 8, 0, 0, 0, time.UTC))},
		{"1_000", client.FromOffset(1000)},
		{"offset:1,234,567", client.FromOffset(1234567)},
		{"2026-11-22Z", client.FromTime(time.Date(2026, 11, 22, 0, 0, 0, 0, time.UTC))},
		{"2026-11-22", client.FromTime(time.Date(2026, 11, 22, 0, 0, 0, 0, zone))},
	} {
		got, err := ParseFrom(x.s, now)
		if err != nil || got.Start != x.want {
			t.Errorf("%q: %v, %v; want %v", x.s, got, err, x.want)
		}
	}
	for _, s := range []string{"", "-1", "--10m", "+10m", "tomorrow", "20261122", "202611220800", "@", "1,5", "1.000", "2026-11-22 08:00:00 +0100 PM", "18446744073709551616", "2026-13-01", "d", "NaNd", "1e300d"} {
		if got, err := ParseFrom(s, now); err == nil {
			t.Errorf("%q is taken for %v", s, got)
		}
	}
	for s, advice := range map[string]string{"@1795336245120": "write @1795336245.120", "2026-11-22 08:00 CET": "write it as an offset",
		"2,026": "write it without the comma"} {
		if _, err := ParseFrom(s, now); err == nil || !strings.Contains(err.Error(), advice) {
			t.Errorf("%q: %v; want %q", s, err, advice)
		}
	}
}

func TestQuoted(t *testing.T) {
	for _, x := range []struct{ got, want string }{
		{Quoted([]byte("a\n\xff"), false), `"a\n\xff"`}, {Quoted(bytes.Repeat([]byte("x"), 81), false), `"` + strings.Repeat("x", 80) + `"… 81 bytes`},
	} {
		if x.got != x.want {
			t.Errorf("got %q, want %q", x.got, x.want)
		}
	}
}

func TestLineReader(t *testing.T) {
	long := strings.Repeat("x", 300<<10)
	for _, x := range []struct {
		in   string
		want []string
	}{
		{"", nil},
		{"a", []string{"a"}},
		{"a\n", []string{"a"}},
		{"\n\na\r\n", []string{"", "", "a\r"}},
		{"a\n\x00\xff\nb", []string{"a", "\x00\xff", "b"}},
		{long + "\nb\n" + long, []string{long, "b", long}},
	} {
		l := NewLineReader(strings.NewReader(x.in), 400<<10)
		var got []string
		for {
			b, err := l.Next()
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, string(b))
		}
		if !reflect.DeepEqual(got, x.want) {
			t.Errorf("%.20q: %d lines, want %d", x.in, len(got), len(x.want))
		}
	}
}

func TestLineReaderLimit(t *testing.T) {
	for _, limit := range []int{10, 1000, 256 << 10, 300 << 10, 1 << 20} {
		exact, over := strings.Repeat("x", limit), strings.Repeat("x", limit+1)
		l := NewLineReader(strings.NewReader(exact+"\n"+over+"\n"), limit)
		if b, err := l.Next(); err != nil || len(b) != limit {
			t.Errorf("limit %d: %d bytes, %v", limit, len(b), err)
		}
		if _, err := l.Next(); err == nil || !strings.Contains(err.Error(), prose.Count(limit)) || l.Line != 2 {
			t.Errorf("limit %d, line %d: %v", limit, l.Line, err)
		}
	}
	// An endless line is given up after the limit, not read into memory.
	if _, err := NewLineReader(endless{}, 1<<20).Next(); err == nil {
		t.Error("an endless line is a line")
	}
}

type endless struct{}

func (endless) Read(b []byte) (int, error) {
	for i := range b {
		b[i] = 'x'
	}
	return len(b), nil
}

// Output keeps order, writes everything and reports a failed write.
func TestOutput(t *testing.T) {
	var b bytes.Buffer
	o := NewOutput(&b)
	want := ""
	for i := range 1000 {
		line := strings.Repeat("x", i) + "\n"
		want += line
		if err := o.Append(func(dst []byte) []byte { return append(dst, line...) }); err != nil {
			t.Fatal(err)
		}
	}
	if err := o.Close(); err != nil || b.String() != want {
		t.Errorf("%d bytes, %v; want %d", b.Len(), err, len(want))
	}

	o = NewOutput(broken{})
	big := make([]byte, outputBytes)
	var err error
	for range 10 { // it must neither block nor go on for ever
		if err = o.Append(func(dst []byte) []byte { return append(dst, big...) }); err != nil {
			break
		}
	}
	if err == nil {
		err = o.Close()
	} else if closeErr := o.Close(); closeErr == nil {
		t.Error("close forgets the error")
	}
	if !errors.Is(err, io.ErrClosedPipe) {
		t.Errorf("error is %v", err)
	}
}

type broken struct{}

func (broken) Write([]byte) (int, error) { return 0, io.ErrClosedPipe }
