package accept

import (
	"bufio"
	"bytes"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats.go/jetstream"
)

// redating is a relay to a NATS server. Once it is on, it changes the creation times in the answers, as a restart can.
type redating struct {
	net.Listener
	on      atomic.Bool
	answers atomic.Int64                             // that it has changed
	edit    atomic.Pointer[func(line string) string] // changes more, and keeps the length
}

func newRedating(t *testing.T, address string) *redating {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { l.Close() })
	r := &redating{Listener: l}
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go r.serve(c, address)
		}
	}()
	return r
}

func (r *redating) serve(client net.Conn, address string) {
	defer client.Close()
	server, err := net.Dial("tcp", address)
	if err != nil {
		return
	}
	go func() { _, _ = io.Copy(server, client); server.Close() }()
	for in, created := bufio.NewReader(server), []byte(`"created":"20`); err == nil; {
		var line []byte
		if line, err = in.ReadBytes('\n'); r.on.Load() && bytes.Contains(line, created) {
			line = bytes.ReplaceAll(line, created, []byte(`"created":"21`))
			r.answers.Add(1)
		}
		if edit := r.edit.Load(); edit != nil {
			line = []byte((*edit)(string(line)))
		}
		_, _ = client.Write(line)
	}
}

// The mirror continues after a new creation time if it is still the same stream, and otherwise copies nothing more.
func TestClusterMirrorOrigin(t *testing.T) {
	m := newMoving(t, 1)
	for _, x := range []struct {
		name, before, after string // steps at the source, before and after the first run
		code                int
		has                 uint64 // the last sequence at the target in the end
	}{
		{"same", "pub", "pub", 0, 20},
		{"newest-removed", "pub", "pub trim", 0, 20},
		{"emptied", "pub", "purge", 0, 10},
		{"nothing-copied", "", "pub", 0, 10},
		{"no-evidence", "pub", "purge pub", 1, 10},
		{"diverged", "pub", "pub drop-10 change-9", 1, 10},
		{"diverged-and-removed", "pub", "drop-10 change-last", 1, 10},
		{"last-removed", "pub", "drop-10", 0, 10},
		{"new-and-empty", "pub", "recreate", 1, 10},
		{"new-and-equal", "pub", "recreate pub", 1, 10},
		{"new-and-longer", "pub", "recreate pub pub", 1, 10},
		{"new-newest-removed", "pub", "recreate pub pub trim", 1, 10},
		{"new-and-emptied", "pub", "recreate pub purge", 1, 10},
		{"new-without-overlap", "pub", "recreate pub purge pub", 1, 10},
	} {
		ctx, relay, config := limited(t), newRedating(t, m.old.nodes[0].address), jetstream.StreamConfig{Name: x.name}
		source, err := m.from.CreateStream(ctx, config)
		must(t, err)
		do := func(steps string) {
			for step := range strings.FieldsSeq(steps) {
				switch step {
				case "pub":
					m.publish(x.name, 10)
				case "purge":
					must(t, source.Purge(ctx))
				case "trim":
					for sequence := uint64(3); sequence <= 10; sequence++ {
						must(t, source.DeleteMsg(ctx, sequence))
					}
				case "drop-10":
					must(t, source.DeleteMsg(ctx, 10))
				case "change-9":
					relay.edit.Store(new(func(line string) string {
						if !strings.Contains(line, `"seq":9,`) {
							return line
						}
						return strings.Replace(line, `"time":"20`, `"time":"21`, 1)
					}))
				case "change-last":
					relay.edit.Store(new(strings.NewReplacer(`"last_ts":"20`, `"last_ts":"21`).Replace))
				case "recreate":
					must(t, m.from.DeleteStream(ctx, x.name))
					_, err := m.from.CreateStream(ctx, config)
					must(t, err)
				}
			}
		}
		sides := x.name + " --to new:7420 --from nats://" + relay.Addr().String()
		do(x.before)
		m.ends(m.start("tidewire mirror --once "+sides), 0, "")
		do(x.after)
		relay.on.Store(true)
		m.ends(m.start("tidewire mirror --once "+sides), x.code, []string{"", "recreated"}[x.code])
		m.ends(m.start("tidewire mirror promote --yes "+sides), x.code, []string{"no record is missing", "recreated"}[x.code])
		target, err := m.to.Stream(ctx, x.name)
		must(t, err)
		if got := target.CachedInfo().State.LastSeq; got != x.has {
			t.Errorf("%s: the target ends at %d, want %d", x.name, got, x.has)
		}
	}
}

// A creation time that the mirror has accepted stays valid when the source has none of the copied messages left.
func TestClusterMirrorOriginIsStored(t *testing.T) {
	m, ctx := newMoving(t, 1), limited(t)
	relay := newRedating(t, m.old.nodes[0].address)
	for code, name := range []string{"SAME", "RECREATED"} {
		config, sides := jetstream.StreamConfig{Name: name}, name+" --to new:7420 --from nats://"+relay.Addr().String()
		source, err := m.from.CreateStream(ctx, config)
		must(t, err)
		for _, redated := range []bool{false, true} {
			relay.on.Store(redated)
			m.publish(name, 10)
			m.ends(m.start("tidewire mirror --once "+sides), 0, "")
		}
		if name == "RECREATED" {
			must(t, m.from.DeleteStream(ctx, name))
			_, err = m.from.CreateStream(ctx, config)
			must(t, err)
		}
		for _, command := range []string{"--once ", "promote --yes "} {
			must(t, source.Purge(ctx))
			m.publish(name, 30)
			m.ends(m.start("tidewire mirror "+command+sides), code, []string{"", "recreated"}[code])
		}
	}
	m.reaches("SAME", 80)
}

// Neither side has a message of a drained work queue, but a running mirror knows the time of the last one.
func TestClusterMirrorOriginWhileRunning(t *testing.T) {
	m, ctx := newMoving(t, 1), limited(t)
	relay, config := newRedating(t, m.old.nodes[0].address), jetstream.StreamConfig{Name: "JOBS", Retention: jetstream.WorkQueuePolicy}
	source, err := m.from.CreateStream(ctx, config)
	must(t, err)
	m.publish("JOBS", 10)
	must(t, source.Purge(ctx))
	c := m.start("tidewire mirror JOBS --to new:7420 --interval 20ms --from nats://" + relay.Addr().String())
	m.reaches("JOBS", 10)
	relay.on.Store(true)
	soon(t, "the mirror sees the new time", func() bool { return relay.answers.Load() > 1 })
	m.publish("JOBS", 10)
	m.reaches("JOBS", 20)

	must(t, m.from.DeleteStream(ctx, "JOBS"))
	_, err = m.from.CreateStream(ctx, config)
	must(t, err)
	m.publish("JOBS", 30)
	m.ends(c, 1, "recreated")
}

// If first_seq is only a lower bound until the first read, the mirror copies all messages and reports those it missed.
func TestClusterMirrorLowFirstSequence(t *testing.T) {
	m, ctx := newMoving(t, 1), limited(t)
	relay := newRedating(t, m.old.nodes[0].address)
	source, err := m.from.CreateStream(ctx, jetstream.StreamConfig{Name: "LOW"})
	must(t, err)
	command := "tidewire mirror --once LOW --to new:7420 --from nats://" + relay.Addr().String()
	m.publish("LOW", 2)
	m.ends(m.start(command), 0, "")
	m.publish("LOW", 8)
	must(t, source.Purge(ctx, jetstream.WithPurgeSequence(6)))
	var read atomic.Bool
	relay.edit.Store(new(func(line string) string {
		if read.CompareAndSwap(false, strings.Contains(line, "stream_msg_get_response")); read.Load() {
			return line
		}
		return strings.Replace(line, `"first_seq":6`, `"first_seq":1`, 1)
	}))
	m.ends(m.start(command), 0, "removed offsets 2 to 4")
	target, err := m.to.Stream(ctx, "LOW")
	must(t, err)
	if got := target.CachedInfo().State; got.Msgs != 7 || got.LastSeq != 10 {
		t.Errorf("the target has %+v", got)
	}
}
