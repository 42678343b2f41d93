package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// savedOffsets returns the offsets in the file that a failback has saved for a stream.
func savedOffsets(t *testing.T, dir, stream string) (all []uint64) {
	t.Helper()
	for _, file := range sure(filepath.Glob(filepath.Join(dir, stream+"-*.jsonl"))) {
		for line := range strings.Lines(string(sure(os.ReadFile(file)))) {
			var record struct{ Offset uint64 }
			if err := json.Unmarshal([]byte(line), &record); err != nil {
				t.Fatal(err)
			}
			all = append(all, record.Offset)
		}
	}
	return all
}

// Each stream has the records 0 to 3 on both sides. Its limit rises while no mirror runs, and then the primary is lost.
func TestFailbackSavesWhatOutdatedLimitsDelete(t *testing.T) {
	t.Parallel()
	a, b, fromA, fromB := twoSites(t)
	all := []uint64{0, 1, 2, 3}
	streams := map[string]struct {
		old, raised, atStandby string
		saved                  []uint64
	}{
		"age":     {"--max-age 1h", "--max-age 30d", "", all},
		"far":     {"--max-age 7d", "--max-age 30d", "", nil},
		"count":   {"--max-records 5", "--max-records 0", "", all},
		"roomy":   {"--max-records 1000", "--max-records 0", "", nil},
		"size":    {"--max-bytes 100", "--max-bytes 1GiB", "", all},
		"history": {"--keep-latest 1", "--keep-latest 2", "", []uint64{2}},
		"same":    {"--max-age 1h --max-records 2", "--id-window 1h", "", nil},
		"purged":  {"--max-age 1h", "--max-age 30d", "--before 2", []uint64{2, 3}},
		"erased":  {"--max-age 1h", "--max-age 30d", "--key ann", []uint64{1, 2, 3}},
	}
	for name, c := range streams {
		a.says("stream create " + name + " " + c.old)
		for _, key := range []string{"ann", "bob", "eve", "eve"} {
			a.says("pub " + name + " value --key " + key)
		}
	}
	b.says("mirror --once" + fromA)
	b.says("mirror promote --all --source-lost --yes")
	for name, c := range streams {
		a.says("stream edit " + name + " --yes " + c.raised)
		if c.atStandby != "" {
			b.says("stream purge " + name + " --yes " + c.atStandby)
		}
	}
	a.refuses(2, "mirror --once --yes"+fromB, "age: the source has dropped or is about to drop 4 records", "nothing was changed",
		"far: it gets the settings of the source: max_age 30d → 7d;", "max_records none → 5", "keep_latest 2 → 1")
	dir := t.TempDir()
	a.says("mirror --once --yes --save "+dir+fromB, "age: saved 4 records")
	for name, c := range streams {
		if got := savedOffsets(t, dir, name); !slices.Equal(got, c.saved) {
			t.Errorf("%s: saved %v, want %v", name, got, c.saved)
		}
	}
}

// Both sides have had a lower limit, which was too high to drop any of the records.
func TestFailbackSavesNoPurgeAfterChangedLimit(t *testing.T) {
	t.Parallel()
	a, b, fromA, fromB := twoSites(t)
	streams := map[string][2]string{"age": {"--max-age 30d", "--max-age 60d"}, "count": {"--max-records 100", "--max-records 200"}}
	for name, limits := range streams {
		a.says("stream create " + name + " " + limits[0])
		a.pubs(name, "1 2 3")
	}
	b.says("mirror --once" + fromA)
	b.says("mirror promote --all --source-lost --yes")
	for name, limits := range streams {
		a.says("stream edit " + name + " --yes " + limits[1])
		b.says("stream edit " + name + " --yes " + limits[1])
		b.says("stream purge " + name + " --yes --before 2")
	}
	a.says("mirror --once --yes"+fromB, "age: no record is only at the target", "count: no record is only at the target")
}

// The old primary has had higher limits, and holds the messages 0 to 2. The new one gets two more.
func TestFailbackSavesWhatNATSLimitsDrop(t *testing.T) {
	type config = jetstream.StreamConfig
	lift := func(c *config) { c.MaxMsgs, c.MaxBytes, c.MaxMsgsPerSubject = 100, 0, 0 }
	erase := func(s *natsStandby) { s.check(s.stream.DeleteMsg(s.t.Context(), 3)) }
	for name, c := range map[string]struct {
		old   config
		raise func(*config)
		after func(*natsStandby) // at the new primary
		says  string
		saved []uint64
	}{
		"max_msgs":  {config{MaxMsgs: 3}, lift, nil, "max_records 100 → 3", []uint64{0, 1, 2}},
		"max_bytes": {config{MaxBytes: 120}, lift, nil, "max_bytes none → 120", []uint64{0, 1, 2}},
		"max_msgs_per_subject": {config{MaxMsgsPerSubject: 3}, func(c *config) { c.MaxMsgsPerSubject = 4 }, nil,
			"keep_latest 4 → 3", []uint64{1}},
		"discard":    {config{MaxMsgs: 3}, func(c *config) { c.Discard = jetstream.DiscardNew }, nil, "nats.discard new → old", []uint64{0, 1, 2}},
		"work queue": {config{MaxMsgs: 3, Retention: jetstream.WorkQueuePolicy}, lift, nil, "saved 3", []uint64{0, 1, 2}},
		"ack": {config{MaxAge: time.Hour, Retention: jetstream.WorkQueuePolicy}, func(c *config) { c.MaxAge = 0 }, (*natsStandby).ack,
			"saved 2", []uint64{1, 2}},
		"corrected": {config{MaxMsgs: 3}, lift, func(s *natsStandby) { s.update(lift) }, "saved 2", []uint64{0, 1}},
		"corrected and erased": {config{MaxMsgs: 3}, lift, func(s *natsStandby) { s.update(lift); erase(s) },
			"check the file", []uint64{0, 1}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newNATSStandby(t, c.old)
			s.publish("aaa")
			s.mirror()
			s.update(c.raise)
			s.to.says("mirror promote --all --source-lost --yes")
			s.swap()
			s.publish("aa")
			if c.after != nil {
				c.after(s)
			}
			dir := t.TempDir()
			s.to.says("mirror --all --once --yes --save "+dir+" --from "+s.from, c.says)
			if got := savedOffsets(t, dir, "JOBS"); !slices.Equal(got, c.saved) {
				t.Errorf("saved %v, want %v", got, c.saved)
			}
		})
	}
}

// update changes the settings at the source.
func (s *natsStandby) update(change func(*jetstream.StreamConfig)) {
	config := s.stream.CachedInfo().Config
	change(&config)
	sure(s.js.UpdateStream(s.t.Context(), config))
}

// The mirror of one stream has limits of its own. As a standby, it gets those of its source.
func TestAdoptedMirrorIsSavedFirst(t *testing.T) {
	t.Parallel()
	a, b, fromA, _ := twoSites(t)
	a.says("stream create orders --max-age 1h")
	a.pubs("orders", "1 2")
	b.says("mirror orders --once --from " + a.env["TIDEWIRE_SERVER"])
	b.says("stream edit orders --max-age 30d --yes")
	b.refuses(2, "mirror --once --yes"+fromA, "max_age 30d → 1h", "--save DIR")
	b.says("mirror --once --yes --save "+t.TempDir()+fromA, "the mirror continues as a standby", "orders: saved 2 records")
}
