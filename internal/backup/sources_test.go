package backup

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/internal/sources"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

var nightly = sources.Key{Import: wire.IDOf("nightly")}

// importing gives a backup the source of an import that has stored each record of l, and finished all but the last.
func importing(l *log) func(*Creation) {
	return func(c *Creation) {
		c.Sources = func(context.Context, *adminv1.SaveSourcesRequest) (*adminv1.SaveSourcesResponse, error) {
			last := l.end - 1
			page := sources.Page{{Key: nightly, Finished: last, End: l.end, Pins: []sources.Pin{{Sequence: last, Offset: last}}}}
			return &adminv1.SaveSourcesResponse{Sources: page.Encode(), EndOffset: l.end}, nil
		}
	}
}

// sourceTable is a SourceTarget that believes whatever it gets.
type sourceTable struct{ sources.Table }

func (s *sourceTable) RestoreSources(_ context.Context, r *adminv1.RestoreSourcesRequest) (*adminv1.RestoreSourcesResponse, error) {
	page, err := sources.DecodePage(r.Sources)
	for i := 0; i < len(page) && err == nil; i++ {
		err = s.Apply(sources.Restore(page[i], page[i].End, 1))
	}
	return new(adminv1.RestoreSourcesResponse), err
}

// restoredImport restores a backup, and describes the end of the log, the import, and why sources are left out.
func restoredImport(t *testing.T, store objects.Store, m *Manifest, change func(*Restoration)) string {
	t.Helper()
	into := &log{id: 1}
	r := &Restoration{Manifest: m, Stream: m.Stream("orders"), Target: into, ID: 1, Name: "orders"}
	if change != nil {
		change(r)
	}
	must[uint64](t)(r.Restore(t.Context(), store))
	var table sourceTable
	reasons := ""
	if err := r.RestoreSources(t.Context(), store, &table, func(why string) { reasons += "; " + why }); err != nil {
		t.Fatal(err)
	}
	got := table.Imported(nightly, 0)
	return fmt.Sprintf("end %d, finished %d, pins %d%s", into.end, got.Finished, len(got.Records), reasons)
}

func TestImportCoversOnlyRestoredRecords(t *testing.T) {
	store, _ := directory(t)
	l := &log{id: 5}
	l.publish(t, 3, 10)
	m := must[*Result](t)(create(t, store, l, importing(l))).Manifest
	if m.Format != manifestFormat {
		t.Errorf("older versions refuse format %d", m.Format)
	}
	const forgotten = "; it may lack records of finished imports"
	for _, x := range []struct {
		name   string
		change func(*Restoration)
		want   string
	}{
		{"all", nil, "end 6, finished 5, pins 1"},
		{"until after its end", func(r *Restoration) { r.Until = time.UnixMilli(2000) }, "end 6, finished 5, pins 1"},
		{"until", func(r *Restoration) { r.Until = time.UnixMilli(1030) }, "end 4, finished 0, pins 0" + forgotten},
		{"a lost finished record", lose(1), "end 6, finished 0, pins 1" + forgotten},
		{"a lost unfinished record", lose(5), "end 6, finished 0, pins 0" + forgotten},
		{"a later loss", lose(6), "end 6, finished 5, pins 1"},
		{"another name", func(r *Restoration) {
			r.Rename = func([]byte) string { return "copy" }
		}, "end 6, finished 0, pins 0; its records have other subjects"},
		{"until, in a bucket", func(r *Restoration) {
			r.Stream = new(*r.Stream)
			r.Stream.KeepLatest = 1
			r.Until = time.UnixMilli(2000)
		}, "end 6, finished 0, pins 0; it may have removed records after the time of the restore"},
	} {
		if got := restoredImport(t, store, m, x.change); got != x.want {
			t.Errorf("%s: %s; want %s", x.name, got, x.want)
		}
	}
}

// lose makes a backup list an offset as lost.
func lose(offset uint64) func(*Restoration) {
	return func(r *Restoration) {
		p := r.Stream.Partitions[0]
		p.Lost = []Range{{First: offset, End: offset + 1}}
		r.Stream = new(*r.Stream)
		r.Stream.Partitions = []Partition{p}
	}
}

func TestBackupOfRunningImport(t *testing.T) {
	store, _ := directory(t)
	l := &log{id: 5}
	l.publish(t, 1, 10)
	afterMarks := func(*Creation) { l.publish(t, 1, 10) }
	m := must[*Result](t)(create(t, store, l, importing(l), afterMarks)).Manifest
	if got, want := restoredImport(t, store, m, nil), "end 4, finished 3, pins 1"; got != want {
		t.Errorf("%s; want %s", got, want)
	}

	// The next backup reuses those records, and a work queue raises its mark after it has saved the sources.
	got := must[*Result](t)(create(t, store, l, importing(l), func(c *Creation) {
		c.Streams[0].Consumed = true
		c.Marks = func(context.Context) (map[uint64][]Partition, error) {
			l.publish(t, 2, 10)
			return map[uint64][]Partition{l.id: {{End: l.end - 2}}}, nil
		}
	}))
	if text, want := restoredImport(t, store, got.Manifest, nil), "end 8, finished 7, pins 1"; text != want || got.NewRecords != 4 {
		t.Errorf("%s, with %d new records; want %s", text, got.NewRecords, want)
	}
}

func TestCorruptSources(t *testing.T) {
	store, dir := directory(t)
	l := &log{id: 5}
	l.publish(t, 1, 10)
	m := must[*Result](t)(create(t, store, l, importing(l))).Manifest
	path := must[[]string](t)(filepath.Glob(dir + "/sources/c1/5/0/*"))[0]
	good := must[[]byte](t)(os.ReadFile(path))
	for _, damage := range []func() error{
		func() error { return os.WriteFile(path, append(good, 0), 0o600) },
		func() error { return os.WriteFile(path, make([]byte, len(good)), 0o600) },
		func() error { return os.Remove(path) },
	} {
		if err := damage(); err != nil {
			t.Fatal(err)
		}
		const quick = false
		faults := must[[]Fault](t)(m.Verify(t.Context(), store, quick, nil))
		if len(faults) != 1 || !strings.HasPrefix(faults[0].Error(), "stream orders, partition 0, sources: ") {
			t.Errorf("faults: %v", faults)
		}
		if got := restoredImport(t, store, m, nil); !strings.HasPrefix(got, "end 2, finished 0, pins 0; stream orders") {
			t.Errorf("the restore: %s", got)
		}
	}
}

func TestRemoveDeletesUnneededSources(t *testing.T) {
	store, dir := directory(t)
	l := &log{id: 5}
	var ids []string
	for _, runs := range []int{1, 1, 0} { // the last two share their sources
		l.publish(t, runs, 10)
		ids = append(ids, must[*Result](t)(create(t, store, l, importing(l))).ID)
	}
	must[int64](t)(Remove(t.Context(), store, ids[:2]...))
	if left := must[[]string](t)(filepath.Glob(dir + "/sources/c1/5/0/*")); len(left) != 1 {
		t.Errorf("left: %v", left)
	}
	m := must[*Manifest](t)(Load(t.Context(), store, ids[2]))
	if got, want := restoredImport(t, store, m, nil), "end 4, finished 3, pins 1"; got != want {
		t.Errorf("%s; want %s", got, want)
	}
}
