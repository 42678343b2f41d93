//go:build long

package accept

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// The mirror reads one stream with a consumer, and the other with single requests, whose answers together exceed what
// the server buffers for a client.
func TestLongMirrorOfLargeMessages(t *testing.T) {
	m, dir := newMoving(t, 1), t.TempDir()
	config, old := filepath.Join(dir, "config"), m.old.nodes[0]
	must(t, os.WriteFile(config, []byte("max_payload: 20MB"), 0o600))
	old.end(os.Interrupt)
	old.command = append(old.command, "-c", config)
	must(t, old.start())
	nc, err := nats.Connect(old.url())
	must(t, err)
	defer nc.Close()
	m.from, err = jetstream.New(nc)
	must(t, err)
	large, unfit := bytes.Repeat([]byte("l"), 9<<20), bytes.Repeat([]byte("x"), 16<<20+1)
	send := func(subject string, data []byte) {
		_, err := m.from.Publish(limited(t), subject, data)
		must(t, err)
	}
	const sides = " --from nats://old:4222 --to new:7420"

	_, err = m.from.CreateStream(limited(t), jetstream.StreamConfig{Name: "JOBS", Retention: jetstream.WorkQueuePolicy, MaxMsgSize: 10 << 20})
	must(t, err)
	for range 6 {
		send("JOBS", large)
	}
	m.ends(m.start("tidewire mirror JOBS --once"+sides), 0, "copied 6 records")
	m.ends(m.start("tidewire stream show JOBS --server new:7420"), 0, "records of up to 10.0 MiB")
	m.ends(m.start("tidewire mirror promote JOBS --yes"+sides), 0, "only if nats.max-payload")
	if said, _ := os.ReadFile(old.log); bytes.Contains(said, []byte("Slow Consumer")) {
		t.Errorf("the source has disconnected the mirror:\n%s", said)
	}

	_, err = m.from.CreateStream(limited(t), jetstream.StreamConfig{Name: "FILES"})
	must(t, err)
	m.publish("FILES", 1)
	send("FILES", large)
	send("FILES", unfit)
	m.publish("FILES", 300)
	m.ends(m.start("tidewire mirror FILES --once"+sides), 1, "message 3: ")
	m.ends(m.start("tidewire mirror FILES --once --oversize "+dir+sides), 0, "copied 300 records")
	m.ends(m.start("tidewire mirror promote FILES --yes"+sides), 0, "which are saved in "+dir+"\nno other record is missing")
	m.ends(m.start("tidewire stream show FILES --server new:7420"), 0, "records of up to 16.0 MiB")
	got := m.ends(m.start("tidewire sub FILES --count 3 --quiet --format %o=%v, --server new:7420"), 0, "")
	if got != "0=0,1="+string(large)+",3=0," {
		t.Errorf("the target has %s", strings.ReplaceAll(got, "l", ""))
	}
	files, _ := filepath.Glob(filepath.Join(dir, "FILES-*", "0-2.value"))
	if len(files) != 1 {
		t.Fatal(files)
	}
	if saved, _ := os.ReadFile(files[0]); !bytes.Equal(saved, unfit) {
		t.Errorf("%d bytes are saved", len(saved))
	}
}
