//go:build linux && faults

package test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/testing/harness"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// ward is three nodes, each with a disk and a network of its own, and a client that publishes to the stream orders and reads it.
type ward struct {
	*harness.Cluster
	t       *testing.T
	network *harness.Network
	disks   []*harness.Volume
	client  *client.Client
}

// wardHost is the host of the clients.
const wardHost = 3

func newWard(t *testing.T, diskBytes int64) *ward {
	w := &ward{t: t, network: harness.NewNetwork(t, wardHost+1)}
	w.Cluster = harness.NewCluster(t, harness.ClusterConfig{Place: func(node int, cfg *harness.Config) {
		w.disks = append(w.disks, harness.NewVolume(t, diskBytes))
		cfg.Dir, cfg.Address, cfg.Wrapper = filepath.Join(w.disks[node].Dir(), "data"), w.network.Address(node), w.network.Wrapper(node)
		cfg.Flags = append(cfg.Flags, "--insecure", "--storage-segment-bytes", "2MiB", "--streams-keep-interval", "1s")
	}})
	w.run("cluster", "status", "--wait", "1m")
	w.run("stream", "create", "orders", "--partitions", "3")
	var err error
	if w.client, err = client.Connect(t.Context(), w.Addresses(), client.WithDialer(w.network.Dial(wardHost))); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = w.client.Close() })
	w.consume("audit", "orders.>", func(client.Record) error { return nil })
	w.program(func(ctx context.Context) {
		for tick := time.Tick(50 * time.Millisecond); ctx.Err() == nil; <-tick {
			_, _ = w.client.Publish(ctx, client.Message{Subject: "orders.new", Key: fmt.Append(nil, time.Now().UnixMilli())}) // a trouble may refuse it
		}
	})
	return w
}

// program runs f until stop, or until the test ends.
func (w *ward) program(f func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(w.t.Context())
	var running sync.WaitGroup
	running.Go(func() { f(ctx) })
	stop = func() { cancel(); running.Wait() }
	w.t.Cleanup(stop)
	return stop
}

// consume runs a program for a consumer with positions.
func (w *ward) consume(name, filter string, handle func(client.Record) error) (stop func()) {
	c, err := w.client.Consumer(w.t.Context(), name, filter, client.FromFirst())
	if err != nil {
		w.t.Fatal(err)
	}
	return w.program(func(ctx context.Context) {
		defer c.Close()
		for errors.Is(c.Each(ctx, handle), client.ErrOffsetRange) { // it has learned of a loss, and goes on
		}
	})
}

// command is a command of the binary on the host of the clients. It asks all nodes unless args name some.
func (w *ward) command(args ...string) harness.Command {
	if !slices.Contains(args, "--server") {
		args = append(args, "--server", w.Addresses())
	}
	return harness.Command{Args: slices.Concat(w.network.Wrapper(wardHost), []string{harness.Binary(w.t, harness.Plain)}, args, []string{"--timeout", "20s"})}
}

func (w *ward) run(args ...string) string {
	w.t.Helper()
	return w.command(args...).Run(w.t)
}

func (w *ward) publish(subject string, count, size int) {
	w.t.Helper()
	c := w.command("pub", subject)
	c.Stdin = strings.Repeat(strings.Repeat("x", size)+"\n", count)
	c.Run(w.t)
}

// why returns the problems and warnings, as tidewire why shows them.
func (w *ward) why(node int) diagnose.Findings {
	w.t.Helper()
	var r diagnose.Report
	if err := json.Unmarshal([]byte(w.run("why", "-o", "json", "--server", w.Nodes[node].Address())), &r); err != nil {
		w.t.Fatal(err)
	}
	return r.Findings.Serious()
}

// http asks a node. With a body, it makes a call of the console.
func (w *ward) http(node int, path, body string) string {
	w.t.Helper()
	dial := func(ctx context.Context, _, address string) (net.Conn, error) {
		return w.network.Dial(wardHost)(ctx, address)
	}
	c, url := &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}, "http://"+w.Nodes[node].Address()+path
	get := func() (*http.Response, error) { return c.Get(url) }
	if body != "" {
		get = func() (*http.Response, error) { return c.Post(url, "application/json", strings.NewReader(body)) }
	}
	answer, err := get()
	if err != nil {
		w.t.Fatal(err)
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err != nil {
		w.t.Fatal(err)
	}
	return string(text)
}

// console returns the problems and warnings, as the overview of the console gets them.
func (w *ward) console(node int) diagnose.Findings {
	w.t.Helper()
	var got adminv1.ExamineResponse
	if err := protojson.Unmarshal([]byte(w.http(node, "/console/api/Examine", "{}")), &got); err != nil {
		w.t.Fatal(err)
	}
	return diagnose.FindingsOf(got.Report.Findings).Serious()
}

// follow runs the command of a finding that has a certain word. It replaces the word in capitals with value.
func (w *ward) follow(found diagnose.Findings, word, value string, more ...string) {
	w.t.Helper()
	for _, f := range found {
		for _, do := range f.Do {
			if args := strings.Fields(regexp.MustCompile(`\b[A-Z]+\b`).ReplaceAllString(do.Command, value)); slices.Contains(args, word) {
				w.run(append(args[1:], more...)...)
				return
			}
		}
	}
	w.t.Fatalf("no finding advises %s: %v", word, found)
}

// canStop asks the first node.
func (w *ward) canStop(node string) bool {
	w.t.Helper()
	c := w.command("cluster", "can-stop", node, "--server", w.Nodes[0].Address())
	c.Args = append([]string{"sh", "-c", `"$@" >/dev/null; echo $?`, "sh"}, c.Args...)
	code := strings.TrimSpace(c.Run(w.t))
	if code != "0" && code != "1" {
		w.t.Fatalf("can-stop ends with exit code %s", code)
	}
	return code == "0"
}

// fill leaves less space on a disk than its node keeps free.
func (w *ward) fill(node int) (remove func()) {
	name := filepath.Join(w.disks[node].Dir(), "another program's file")
	fill(w.t, name, w.disks[node].Free()-8<<20)
	return func() {
		if err := os.Remove(name); err != nil {
			w.t.Fatal(err)
		}
	}
}

func (w *ward) cutOff(node int) {
	for other := range w.Nodes {
		if other != node {
			w.network.Cut(node, other)
		}
	}
}

// failingJob runs a queue whose first job always fails, while those of other keys succeed.
func (w *ward) failingJob() {
	w.run("stream", "create", "jobs")
	w.run("pub", "jobs.mail", "bad", "--key", "customer-7")
	q, err := w.client.Queue(w.t.Context(), "mailers", "jobs.>", client.Backoff(200*time.Millisecond))
	if err != nil {
		w.t.Fatal(err)
	}
	w.program(func(ctx context.Context) {
		defer q.Close()
		_ = q.Each(ctx, func(d client.Delivery) error {
			if string(d.Value) == "bad" {
				return errors.New("no such template")
			}
			return nil
		})
	})
	w.program(func(ctx context.Context) {
		for i, tick := 0, time.Tick(100*time.Millisecond); ctx.Err() == nil; i++ {
			_, _ = w.client.Publish(ctx, client.Message{Subject: "jobs.mail", Key: fmt.Append(nil, "customer-", i%20)})
			<-tick
		}
	})
}

// absentConsumer makes the stream events with a limit, and the consumer rollup, which has no program.
func (w *ward) absentConsumer(flag, limit string) {
	w.run("stream", "create", "events", flag, limit)
	w.publish("events.x", 1, 1)
	w.run("sub", "events.>", "--as", "rollup", "--count", "1")
}

// trouble is something that goes wrong. plant returns what the operator does, which is what the findings advise.
type trouble struct {
	name    string
	quick   bool
	plant   func(*ward) (mend func(diagnose.Findings))
	asked   int      // the node that is asked, from 0
	finds   []string // exactly these: the kind and the subject of each finding
	says    []string // among their words
	stopped string   // can-stop refuses this node meanwhile
}

var troubles = []trouble{
	{name: "a node has ended", quick: true, finds: []string{"node-down node 3"}, says: []string{"It does not run", "Start it again"}, stopped: "2",
		plant: func(w *ward) func(diagnose.Findings) {
			w.Nodes[2].Kill()
			return func(diagnose.Findings) { w.Start(w.Nodes[2]) }
		}},
	{name: "a node is frozen", finds: []string{"node-down node 2"}, says: []string{"Its process hangs", "restart it"}, stopped: "3",
		plant: func(w *ward) func(diagnose.Findings) {
			w.Nodes[1].Signal(syscall.SIGSTOP)
			return func(diagnose.Findings) { w.Nodes[1].Kill(); w.Start(w.Nodes[1]) }
		}},
	{name: "a node is cut off", finds: []string{"node-down node 3"}, says: []string{"It is partitioned", "Repair the network"}, stopped: "2",
		plant: func(w *ward) func(diagnose.Findings) {
			w.cutOff(2)
			return func(diagnose.Findings) { w.network.Heal() }
		}},
	{name: "the node that is asked is cut off", asked: 2, finds: []string{"no-quorum node 3"}, says: []string{"Node 3 is partitioned", "repair the network"},
		plant: func(w *ward) func(diagnose.Findings) {
			w.cutOff(2)
			return func(diagnose.Findings) { w.network.Heal() }
		}},
	{name: "two nodes do not reach each other", finds: []string{"node-cut-off node 3"}, says: []string{"Node 3 is partitioned from node 2"}, stopped: "1",
		plant: func(w *ward) func(diagnose.Findings) {
			w.network.Cut(1, 2)
			return func(diagnose.Findings) { w.network.Heal() }
		}},
	{name: "a node keeps pausing", finds: []string{"cpu-slow node 3"}, says: []string{"CPU limit"},
		plant: func(w *ward) func(diagnose.Findings) {
			stop := w.program(func(ctx context.Context) {
				for tick := time.Tick(300 * time.Millisecond); ctx.Err() == nil; <-tick {
					w.Nodes[2].Signal(syscall.SIGSTOP)
					<-tick
					w.Nodes[2].Signal(syscall.SIGCONT)
				}
			})
			return func(diagnose.Findings) { stop() }
		}},
	{name: "a disk is full", finds: []string{"disk-full node 3"}, says: []string{"remove other files"}, stopped: "2",
		plant: func(w *ward) func(diagnose.Findings) {
			remove := w.fill(2)
			return func(diagnose.Findings) { remove() }
		}},
	{name: "a disk hangs", finds: []string{"disk-hangs node 2"}, says: []string{"Look at the disk"}, stopped: "3",
		plant: func(w *ward) func(diagnose.Findings) {
			w.disks[1].Suspend()
			return func(diagnose.Findings) { w.disks[1].Resume() }
		}},
	{name: "a disk is slow", finds: []string{"disk-slow node 2"}, says: []string{"Look at the disk"},
		plant: func(w *ward) func(diagnose.Findings) {
			slow := harness.Delay(w.t, w.Nodes[1].Pid(), "fdatasync", 120*time.Millisecond)
			return func(diagnose.Findings) { slow.End() }
		}},
	{name: "a job always fails", finds: []string{"consumer-stuck consumer mailers"}, says: []string{`offset 0 with the key "customer-7" has failed`, `last with "no such template"`},
		plant: func(w *ward) func(diagnose.Findings) {
			w.failingJob()
			return w.giveJobUp
		}},
	{name: "a program hangs", finds: []string{"consumer-stuck consumer billing"}, says: []string{"is connected, but hangs", "restart it"},
		plant: func(w *ward) func(diagnose.Findings) {
			ctx, release := context.WithCancel(w.t.Context())
			stop := w.consume("billing", "orders.>", func(client.Record) error { <-ctx.Done(); return ctx.Err() })
			return func(diagnose.Findings) {
				release()
				stop()
				w.consume("billing", "orders.>", func(client.Record) error { return nil })
			}
		}},
	{name: "retention by number comes near", quick: true, finds: []string{"consumer-absent consumer rollup", "consumer-losing consumer rollup"}, says: []string{"--max-records 2000"},
		plant: func(w *ward) func(diagnose.Findings) {
			w.absentConsumer("--max-records", "1000")
			w.publish("events.x", 900, 10)
			return func(found diagnose.Findings) {
				w.follow(found, "edit", "")
				if left := w.why(0); slices.ContainsFunc(left, func(f diagnose.Finding) bool { return f.Kind == "consumer-losing" }) {
					w.t.Errorf("with a higher limit: %v", left)
				}
				w.run("stream", "rm", "events", "--yes")
			}
		}},
	{name: "retention by size has deleted records", finds: []string{"consumer-absent consumer rollup", "consumer-lost consumer rollup"}, says: []string{"has lost", "stream edit events --max-bytes"},
		plant: func(w *ward) func(diagnose.Findings) {
			w.absentConsumer("--max-bytes", "2MiB")
			w.publish("events.x", 8000, 1000)
			return func(found diagnose.Findings) {
				w.follow(found, "edit", "")
				w.consume("rollup", "events.>", func(client.Record) error { return nil })
			}
		}},
	{name: "a node is down and a disk is full", quick: true, finds: []string{"streams-stopped cluster", "node-down node 2", "disk-full node 3"},
		says: []string{"node 2 is down and node 3 has a full disk"}, stopped: "1",
		plant: func(w *ward) func(diagnose.Findings) {
			remove := w.fill(2)
			w.Nodes[1].Kill()
			return func(diagnose.Findings) { remove(); w.Start(w.Nodes[1]) }
		}},
	{name: "a node is cut off and a disk hangs", finds: []string{"no-quorum cluster", "streams-stopped cluster", "disk-hangs node 2", "node-down node 3"},
		says: []string{"node 2 has a disk that hangs and node 3 is down", "It is partitioned"}, stopped: "1",
		plant: func(w *ward) func(diagnose.Findings) {
			w.cutOff(2)
			w.disks[1].Suspend()
			return func(diagnose.Findings) { w.disks[1].Resume(); w.network.Heal() }
		}},
	{name: "a node is down and a job always fails", finds: []string{"node-down node 3", "consumer-stuck consumer mailers"}, says: []string{"It does not run", `"no such template"`},
		plant: func(w *ward) func(diagnose.Findings) {
			w.failingJob()
			w.run("cluster", "transfer", "jobs", "--to", "3")
			w.Nodes[2].Kill()
			return func(found diagnose.Findings) { w.Start(w.Nodes[2]); w.giveJobUp(found) }
		}},
}

// giveJobUp rejects the job that the findings name, and discards it.
func (w *ward) giveJobUp(found diagnose.Findings) {
	w.follow(found, "reject", "", "--yes")
	w.run("consumer", "discard", "mailers", "--yes")
}

// kindsOf returns the kind and the subject of each finding. A busy machine is really slow, so it leaves that out unless it is wanted.
func kindsOf(found diagnose.Findings, wanted []string) (all []string) {
	for _, f := range found {
		if one := f.Kind + " " + f.About; !strings.HasSuffix(f.Kind, "-slow") || slices.Contains(wanted, one) {
			all = append(all, one)
		}
	}
	return all
}

// figures matches what differs between two examinations: figures with their units, and the address that a command was given.
var figures = regexp.MustCompile(` --server [^ ` + "`" + `]+|\d[\d.,]*( ?(µs|ms|[KMG]iB)|m\d+s|s\b)?`)

// wordsOf returns the text of the wanted findings.
func wordsOf(found diagnose.Findings, wanted []string) (text string) {
	for _, f := range found {
		if slices.Contains(wanted, f.Kind+" "+f.About) {
			text += f.Level + ": " + f.Text() + "\n"
		}
	}
	return text
}

// A reserve that is larger than the disk ends with the reload that the finding offers.
func TestReloadAdviceWorks(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "node.yaml")
	configure := func(reserve string) {
		if err := os.WriteFile(file, []byte("storage: {min-free: "+reserve+"}"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	configure("1000TiB")
	s := harness.NewServer(t, harness.Config{Flags: []string{"--config", file}})
	run := func(args ...string) string {
		return harness.Command{Args: slices.Concat([]string{harness.Binary(t, harness.Plain)}, args, []string{"--server", s.Address()})}.Run(t)
	}
	until(t, "the advice", func() bool { return strings.Contains(run("why"), "tidewire config reload --server "+s.Address()) })
	configure("1MiB")
	run("config", "reload")
	until(t, "the finding ends", func() bool { return !strings.Contains(run("why", "--json"), "disk-full") })
}

// TestTroubles plants troubles in real nodes. tidewire why must name their causes and nothing else, and the console must use the same words.
// can-stop must keep the nodes that are needed. When the advice is followed, the findings must end. With TIDEWIRE_TROUBLES=all, the test also
// plants those that take long, and waits for the metrics.
func TestTroubles(t *testing.T) {
	t.Parallel()
	all := os.Getenv("TIDEWIRE_TROUBLES") == "all"
	for _, x := range troubles {
		if !x.quick && !all {
			continue
		}
		t.Run(x.name, func(t *testing.T) {
			t.Parallel()
			w := newWard(t, 512<<20)
			var found diagnose.Findings
			await := func(what string, want []string) time.Duration {
				began := time.Now()
				defer func() {
					if t.Failed() {
						t.Logf("the last findings: %+v", found)
					}
				}()
				until(t, what, func() bool { found = w.why(x.asked); return slices.Equal(kindsOf(found, want), want) })
				return time.Since(began).Round(time.Second)
			}
			await("nothing is wrong", nil)
			mend := x.plant(w)
			var took time.Duration
			began := time.Now()
			until(t, fmt.Sprintf("why and the console say %q", x.says), func() bool {
				await(fmt.Sprintf("why finds %q", x.finds), x.finds)
				took = time.Since(began).Round(time.Second)
				words := wordsOf(found, x.finds)
				return !slices.ContainsFunc(x.says, func(s string) bool { return !strings.Contains(words, s) }) &&
					figures.ReplaceAllString(words, "") == figures.ReplaceAllString(wordsOf(w.console(x.asked), x.finds), "")
			})
			t.Logf("after %v:\n%s", took, wordsOf(found, x.finds))
			if x.stopped != "" && w.canStop(x.stopped) {
				t.Errorf("node %s can stop", x.stopped)
			}
			if all {
				until(t, "the metrics have the findings", func() bool {
					metrics := w.http(x.asked, "/metrics", "")
					return !slices.ContainsFunc(found, func(f diagnose.Finding) bool {
						return slices.Contains(x.finds, f.Kind+" "+f.About) &&
							!strings.Contains(metrics, fmt.Sprintf("tidewire_findings{about=%q,kind=%q,level=%q} 1\n", f.About, f.Kind, f.Level))
					})
				})
			}
			mend(found)
			began = time.Now()
			until(t, "the findings end", func() bool { found = w.why(x.asked); return len(kindsOf(found, x.finds)) == 0 })
			t.Logf("ended %v after the remedy", time.Since(began).Round(time.Second))
			w.run("cluster", "can-stop", "1", "--wait", "1m")
		})
	}
}
