package disk

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/sys"
)

func TestDeleteTime(t *testing.T) {
	const settle = time.Hour
	epoch := time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)
	type look struct {
		wall, steady time.Duration // since the last call of look
		trusted      bool
	}
	for name, tc := range map[string]struct {
		seen  time.Time
		looks []look
		doubt bool
	}{
		"steady":              {epoch, []look{{10 * time.Second, 10 * time.Second, true}, {100 * time.Hour, 100 * time.Hour, true}}, false},
		"slewed":              {epoch, []look{{70 * time.Second, 10 * time.Second, true}, {10 * time.Second, 70 * time.Second, true}}, false},
		"forward, then still": {epoch, []look{{1000 * time.Hour, time.Second, false}, {59 * time.Minute, 59 * time.Minute, false}, {time.Minute, time.Minute, true}}, false},
		"forward and back":    {epoch, []look{{1000 * time.Hour, time.Second, false}, {-1000 * time.Hour, time.Second, false}, {time.Hour, time.Hour, true}}, false},
		"back":                {epoch, []look{{-time.Hour, time.Second, false}, {time.Hour, time.Hour, true}}, false},
		"again and again":     {epoch, []look{{time.Hour, 0, false}, {59 * time.Minute, 59 * time.Minute, false}, {time.Hour, 0, false}, {59 * time.Minute, 59 * time.Minute, false}}, false},
		"down for a year":     {epoch.AddDate(-1, 0, 0), []look{{time.Second, time.Second, false}, {time.Hour, time.Hour, true}}, false},
		"down for an hour":    {epoch.Add(-time.Hour), []look{{time.Second, time.Second, true}}, false},
		"set back":            {epoch.AddDate(1, 0, 0), []look{{time.Second, time.Second, true}}, false},
		"in doubt before":     {epoch, []look{{59 * time.Minute, 59 * time.Minute, false}, {time.Minute, time.Minute, true}}, true},
		"a new node":          {time.Time{}, []look{{time.Second, time.Second, true}}, false},
	} {
		wall, steady := epoch, time.Duration(0)
		d := &DeleteTime{wall: func() time.Time { return wall }, monotonic: func() time.Duration { return steady }, log: zap.NewNop(),
			Note: func(ClockNote, bool) error { return nil }}
		d.Start(ClockNote{tc.seen, tc.doubt}, 24*time.Hour)
		for i, l := range tc.looks {
			wall, steady = wall.Add(l.wall), steady+l.steady
			d.Look()
			if got := d.Trusted(settle); got != l.trusted {
				t.Errorf("%s, look %d: trusted %v, want %v", name, i, got, l.trusted)
			}
		}
	}
}

func TestClockNotes(t *testing.T) {
	d, _, err := OpenDataDir(sys.OS{}, t.TempDir(), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { d.Close() }()
	if got, err := d.ReadClock(); got != (ClockNote{}) || err != nil {
		t.Errorf("a new node: %+v, %v", got, err)
	}
	d.Close()
	if d, _, err = OpenDataDir(sys.OS{}, d.Dir, nil); err != nil {
		t.Fatal(err)
	}
	if got, err := d.ReadClock(); got != (ClockNote{}) || err != nil {
		t.Errorf("a node that crashed in its first start: %+v, %v", got, err)
	}
	if err := d.Fs.Remove(clockFile); err != nil {
		t.Fatal(err)
	}
	if got, err := d.ReadClock(); !got.Doubted || err == nil {
		t.Errorf("a node that has lost its note: %+v, %v", got, err)
	}
	for _, want := range []ClockNote{{time.UnixMilli(1e12).UTC(), true}, {time.UnixMilli(2e12).UTC(), false}} {
		if err := d.WriteClock(want, want.Doubted); err != nil {
			t.Fatal(err)
		}
		if got, err := d.ReadClock(); got != want || err != nil {
			t.Errorf("%+v, %v, want %+v", got, err, want)
		}
	}
	for _, damaged := range []string{"", "2026-01-02T03:04:05.006Z", "2026-01-02T03:04:05.006Z nonsense\n", strings.Repeat("\x00", 34)} {
		if err := os.WriteFile(filepath.Join(d.Dir, clockFile), []byte(damaged), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := d.ReadClock(); !got.Doubted || err == nil {
			t.Errorf("%q is read as %+v, %v", damaged, got, err)
		}
	}
}
