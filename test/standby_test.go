//go:build linux && long

package test

import (
	"bytes"
	"encoding/json"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/auth/ca"
	"github.com/tidewire/tidewire/internal/testing/harness"
)

// drill runs the commands of docs/guides/standby.md.
type drill struct {
	t     *testing.T
	dir   string
	env   []string
	steps []step // in the order of the page
}

// site is one of the two clusters.
type site struct {
	*harness.Cluster
	name, certs string
	nats        []string
}

func newDrill(t *testing.T) *drill {
	page, err := os.ReadFile("../docs/guides/standby.md")
	if err != nil {
		t.Fatal(err)
	}
	d := &drill{t: t, dir: harness.Dir(t)}
	if err := os.Symlink(harness.Binary(t, harness.Plain), filepath.Join(d.dir, "tidewire")); err != nil {
		t.Fatal(err)
	}
	d.env = []string{"PATH=" + d.dir + ":" + os.Getenv("PATH"), "XDG_CONFIG_HOME=" + filepath.Join(d.dir, "config")}
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)\n```(?:\n\n```text\n(.*?)\n```)?").FindAllStringSubmatch(string(page), -1) {
		d.steps = append(d.steps, step{block[1], slices.Collect(strings.FieldsFuncSeq(block[2], func(r rune) bool { return r == '\n' }))})
	}
	if len(d.steps) != 7 { // the five, pub and --cancel
		t.Fatalf("the guide has %d commands", len(d.steps))
	}
	return d
}

func (d *drill) site(name string) *site {
	s := &site{name: name, certs: filepath.Join(d.dir, name)}
	if _, err := ca.Init(s.certs); err != nil {
		d.t.Fatal(err)
	}
	s.Cluster = harness.NewCluster(d.t, harness.ClusterConfig{Place: func(_ int, cfg *harness.Config) {
		s.nats = append(s.nats, harness.FreeAddress(d.t))
		cfg.Flags = append(cfg.Flags, "--dev=false", "--certs", s.certs, "--kafka-enabled", "--nats-listen", s.nats[len(s.nats)-1])
	}})
	d.run("tidewire context add " + name + " --server " + s.Addresses() + " --certs " + s.certs)
	d.run("tidewire cluster status --wait 1m --context " + name)
	return s
}

func (d *drill) run(command string) string {
	d.t.Helper()
	return harness.Command{Args: []string{"bash", "-euo", "pipefail", "-c", command}, Dir: d.dir, Env: d.env, Timeout: 2 * harness.Timeout}.Run(d.t)
}

// running is a command in the background.
type running struct {
	cmd   *exec.Cmd
	ended chan struct{}

	mu   sync.Mutex
	said bytes.Buffer
}

func (r *running) Write(b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.said.Write(b)
}

func (r *running) output() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.said.String()
}

func (r *running) kill() string {
	_ = r.cmd.Process.Kill()
	<-r.ended
	return r.output()
}

// start returns when the command has printed a text.
func (d *drill) start(s step, text string) *running {
	d.t.Helper()
	r := &running{cmd: exec.Command("bash", "-c", "exec "+s.command), ended: make(chan struct{})}
	r.cmd.Dir, r.cmd.Env, r.cmd.Stdout, r.cmd.Stderr = d.dir, append(os.Environ(), d.env...), r, r
	if err := r.cmd.Start(); err != nil {
		d.t.Fatal(err)
	}
	go func() { _ = r.cmd.Wait(); close(r.ended) }()
	d.t.Cleanup(func() { d.t.Logf("$ %s\n%s", s.command, r.kill()) })
	d.await(s.command+" prints "+text, func() bool { return strings.Contains(r.output(), text) })
	return r
}

func (d *drill) await(what string, holds func() bool) {
	d.t.Helper()
	tick, late := time.NewTicker(2*time.Millisecond), time.After(harness.Timeout)
	defer tick.Stop()
	for !holds() {
		select {
		case <-tick.C:
		case <-late:
			d.t.Fatalf("waiting in vain: %s", what)
		}
	}
}

// ends fails the test unless a mirror exits by itself, with 0.
func (d *drill) ends(r *running) {
	d.t.Helper()
	d.await("the mirror ends", func() bool { return strings.Contains(r.output(), "the mirror has ended") })
	if <-r.ended; !r.cmd.ProcessState.Success() {
		d.t.Fatalf("%v\n%s", r.cmd.ProcessState, r.output())
	}
}

// stored counts the records of a cluster by their value.
func (d *drill) stored(s *site) map[string]int {
	counts := make(map[string]int)
	for line := range strings.Lines(d.run("tidewire sub '>' --from first --no-follow --context " + s.name)) {
		counts[strings.TrimSpace(line)]++
	}
	return counts
}

func (d *drill) rescued() map[string]int {
	counts := make(map[string]int)
	for line := range strings.Lines(d.run("cat rescued/*.jsonl")) {
		var record struct{ Value string }
		if err := json.Unmarshal([]byte(line), &record); err != nil {
			d.t.Fatal(err)
		}
		counts[record.Value]++
	}
	return counts
}

// The guide's drill, under load. Each of its five commands is killed once, and run again.
func TestStandbyDrill(t *testing.T) {
	d := newDrill(t)
	setUp, failOver, copyBack, publish, moveBack, cancel, protect := d.steps[0], d.steps[1], d.steps[2], d.steps[3], d.steps[4], d.steps[5], d.steps[6]
	production, standby := d.site("production"), d.site("standby")
	for _, stream := range []string{"jobs", "orders", "clicks"} {
		d.run("tidewire stream create " + stream + " --partitions 3 --context production")
	}
	d.run("tidewire pub jobs.mail reminder --delay 24h --context production")
	d.run("tidewire acl allow auditor read 'orders.>' --context production")
	apps := newApplications(d)
	apps.start(production)

	d.start(setUp, "streams: ").kill()
	first, second := d.start(setUp, "4 consumers; complete"), d.start(setUp, "4 consumers; complete")
	setUp.check(t, first.output())
	apps.progress()
	d.await("the standby has the ACL", func() bool { return strings.Contains(d.run("tidewire acl ls --context standby"), "auditor") })
	first.kill()
	second.kill()
	apps.progress() // the standby will lack these
	for _, node := range production.Nodes {
		node.Kill()
	}
	apps.stop()

	said := d.start(failOver, "STREAM").kill()
	if said += d.run(failOver.command); !strings.Contains(said, "promoted ") {
		t.Errorf("the failover says:\n%s", said)
	}
	apps.forgiveRepeats()
	apps.start(standby)

	production.Start(production.Nodes...)
	d.run("tidewire cluster status --wait 1m --context production")
	d.ends(d.start(setUp, "")) // a service that is restarted must not undo the failover
	said = d.start(copyBack, ": saved ").kill()
	back := d.start(copyBack, "4 consumers; complete")
	copyBack.check(t, said+back.output())
	acked, has, rescued := apps.ackedSoFar(), d.stored(standby), d.rescued()
	for _, id := range acked {
		if has[id]+rescued[id] != 1 {
			t.Errorf("the acked record %s is %d times at the standby, and %d times in the files", id, has[id], rescued[id])
		}
	}
	d.run(publish.command)
	apps.progress()

	const readOnly = "the source takes no more records"
	d.start(moveBack, readOnly).kill()
	cancel.check(t, d.run(cancel.command))
	apps.restartProducers(standby)
	d.start(moveBack, readOnly).kill()
	moveBack.check(t, d.run(moveBack.command))
	d.ends(back)
	apps.awaitRefusals()
	apps.start(production)

	said = d.start(protect, "orders: ").kill()
	last := d.start(protect, "4 consumers; complete")
	protect.check(t, said+last.output())
	apps.finish()
	last.kill()
	d.run(protect.command + " --once")
	has = d.stored(production)
	apps.check(has)
	if copied := d.stored(standby); !maps.Equal(copied, has) {
		t.Errorf("production has %d records, and the standby %d", len(has), len(copied))
	}
	harness.Report(t, "standby", "%d records, of which %d were rescued", len(has), len(rescued))
}
