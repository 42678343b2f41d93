package inspect

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/storage"
)

// crashWithWAL returns a copy of the data directory of a running member of a cluster, and the directory of its partition
// in it. Only the WAL has the record "precious".
func crashWithWAL(t *testing.T, check func(error)) (crashed, partition string) {
	running, crashed := t.TempDir(), t.TempDir()
	cfg := broker.Config{Address: "127.0.0.1:0", Secret: strings.Repeat("s", 32), MinFree: -1, SegmentBytes: 4 << 20, PoolBytes: 8 << 20}
	for _, cfg.DataDir = range []string{running, t.TempDir()} {
		n, err := broker.Start(t.Context(), cfg)
		check(err)
		defer func() { check(n.Stop(t.Context())) }()
		cfg.Join = n.Addr().String()
	}
	c, err := client.Connect(t.Context(), cfg.Join)
	check(err)
	defer c.Close()
	_, err = c.CreateStream(t.Context(), client.StreamConfig{Name: "a", Replicas: 2})
	check(err)
	_, err = c.Publish(t.Context(), client.Message{Subject: "a", Value: []byte("precious")})
	check(err)
	check(os.CopyFS(crashed, os.DirFS(running)))
	files, err := fs.Glob(os.DirFS(crashed), "partitions/*/*")
	check(err)
	for _, name := range files {
		data, err := os.ReadFile(filepath.Join(crashed, name))
		if check(err); bytes.Contains(data, []byte("precious")) {
			t.Fatalf("the record is in %s", name)
		}
	}
	return crashed, filepath.Dir(files[0])
}

func TestOfflineCommandsReadTheWAL(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	crashed, partition := crashWithWAL(t, check)
	hasRecord := func(dir string) {
		t.Helper()
		logs, err := Open(filepath.Join(crashed, dir))
		check(err)
		defer logs.Close()
		check(logs.Each(func(name string, l *storage.Log, err error) error {
			if err != nil || name == "catalog" {
				return err
			}
			return l.EntryAt(0, 0, func(e storage.Entry) error {
				if !bytes.Contains(e.Payload, []byte("precious")) || l.Recovered().CutNonZero {
					t.Errorf("%s has %q, and reports %+v", dir, e.Payload, l.Recovered())
				}
				return nil
			})
		}))
	}
	for _, dir := range []string{".", "partitions", partition} {
		hasRecord(dir)
	}
	check(os.Remove(filepath.Join(crashed, storage.WALNote)))
	logs, err := Open(crashed)
	check(err)
	var damaged []string
	check(logs.Verify(logs.Progress(VerifyPasses), func(r *Report) {
		if r.State != "ok" {
			damaged = append(damaged, r.Log)
		}
	}))
	if logs.Close(); !slices.Equal(damaged, []string{"wal"}) {
		t.Errorf("without the note of the WAL, verify reports %v", damaged)
	}
	check(broker.Recover(t.Context(), crashed, func(r *broker.Recovery) error {
		if r.Partitions[0].End != 1 {
			t.Errorf("the preview is %+v", r.Partitions)
		}
		return nil
	}))
	hasRecord(".")
}
