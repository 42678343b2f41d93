//go:build long

package mirror

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Kafka limits the compressed size. One batch here unpacks to more than 16 MiB of small records, and has large ones among them.
func TestLongLargeRecords(t *testing.T) {
	m := newMoving(t, 1, nil)
	m.connect(kgo.ProducerBatchCompression(kgo.ZstdCompression()), kgo.ManualFlushing(), kgo.ProducerBatchMaxBytes(64<<20))
	unfit := &kgo.Record{Key: []byte{0xff}, Value: bytes.Repeat([]byte("x"), 16<<20+1), Timestamp: time.UnixMilli(1_700_000_000_000),
		Headers: []kgo.RecordHeader{{Key: "type", Value: []byte("film")}, {Key: "null"}}}
	small := func(count int) []*kgo.Record { return numbered(0, strings.Repeat("s", 100_000), count) }
	var want strings.Builder
	for offset, r := range append(small(170), &kgo.Record{Value: bytes.Repeat([]byte("l"), 2<<20)}, small(1)[0], unfit, small(1)[0]) {
		if m.producer.Produce(m.ctx, r, func(_ *kgo.Record, err error) {
			if err != nil {
				t.Error(err)
			}
		}); r != unfit {
			fmt.Fprintf(&want, "%d %s\n", offset, r.Value)
		}
	}
	m.must(m.producer.Flush(m.ctx))

	dir := t.TempDir()
	m.ends(m.mirror("--once"), 1, "the record at offset 172 of partition 0", "--oversize DIR")
	m.ends(m.mirror("--once", "--oversize", filepath.Join(dir, "not", "mounted")), 1, "cannot be saved")
	if next := m.stream().Partitions[0].Next; next != 172 {
		t.Fatalf("the target ends at %d, although the record at 172 is not saved", next)
	}
	m.ends(m.mirror("--once", "--oversize", dir), 0, "copied 1 record", "0-172.json")
	m.ends(m.start("mirror", "promote", m.topic, "--from", "kafka://"+m.from, "--yes", "--oversize", dir), 0, "which are saved in "+dir)
	if got := m.ok("sub", m.topic, "--no-follow", "--format", `%o %v\n`); got != want.String() {
		t.Errorf("the target has %d lines and %d bytes", strings.Count(got, "\n"), len(got))
	}

	files, _ := filepath.Glob(filepath.Join(dir, m.topic+"-*", "*"))
	if len(files) != 2 {
		t.Fatal(files)
	}
	description, _ := os.ReadFile(files[0])
	var saved map[string]any
	m.must(json.Unmarshal(description, &saved))
	got := fmt.Sprintf("%v %v %.0f %v %v", saved["subject"], saved["offset"], saved["time_ms"], saved["key_base64"], saved["headers"])
	value, _ := os.ReadFile(filepath.Join(filepath.Dir(files[0]), fmt.Sprint(saved["value_file"])))
	if got != m.topic+" 172 1700000000000 /w== [map[name:type value_base64:ZmlsbQ==] map[name:null value_base64:<nil>]]" || !bytes.Equal(value, unfit.Value) {
		t.Errorf("%d bytes are saved with %s", len(value), description)
	}
}
