package main

import (
	"context"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"testing"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/testing/deaf"
	"github.com/tidewire/tidewire/internal/text/problem"
)

func TestUnreachable(t *testing.T) {
	c := newCLI(t, nil)
	nobody := deaf.Address(t)
	c.env["TIDEWIRE_SERVER"] = nobody
	for _, args := range [][]string{{"pub", "a", "x"}, {"sub", "a"}, {"stream", "ls"}, {"bench", "pub"}, {"bench", "sub"}, {"bench", "rtt"}} {
		c.fails(problem.ExitError, args, "no connection to "+nobody, "connection refused", "TW-5001", "`tidewire dev` starts a node to try things on")
	}
	other := deaf.Address(t)
	c.fails(problem.ExitError, []string{"pub", "a", "x", "--server", other}, "no connection to "+other)
	c.fails(problem.ExitUsage, []string{"pub", "a", "x", "--server", "what:is:this"}, "what:is:this", "do:  ")
	c.fails(problem.ExitUsage, []string{"pub", "a", "x", "--server", "localhost:99999"}, "localhost:99999", "1 to 65535", "do:  ")
	c.fails(problem.ExitUsage, []string{"pub", "a", "x", "--server", ""}, "--server is empty", "do:  ")
	c.fails(problem.ExitError, []string{"pub", "a", "x", "--server", "nosuch.invalid"}, "no connection to nosuch.invalid", "TW-5002", "do:  Check the name")
}

// A node that is frozen takes connections and says nothing. Commands go on at the next address.
func TestFirstAddressIsSilent(t *testing.T) {
	t.Parallel()
	n := clitest.StartNode(t, t.TempDir(), true)
	frozen, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer frozen.Close()
	c := newCLI(t, nil)
	c.env["TIDEWIRE_SERVER"] = frozen.Addr().String() + "," + n.Addr().String()
	c.ok("pub", "orders", "one")
	if sent := sentTo(t, frozen); strings.Contains(sent, "HTTP/") {
		t.Errorf("the silent address got %q, but only the greeting of a client is of use while another address is left", sent)
	}
	store := t.TempDir()
	newCLI(t, n).ok("backup", "create", store)
	c.ok("backup", "restore", store, "--stream", "orders", "--as", "copy")
}

// With admin.listen, no given address serves the admin API. A frozen node must not keep a command from the address that another node names.
func TestAdminElsewhereBesideSilentAddress(t *testing.T) {
	t.Parallel()
	node := spawn(t, "", "server", "--data", t.TempDir(), "--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0").ready()
	frozen := sure(net.Listen("tcp", "127.0.0.1:0"))
	defer frozen.Close()
	c := newCLI(t, nil)
	c.ok("stream", "create", "orders", "--id-window", "1h", "--server", node+","+frozen.Addr().String())
	c.says("stream show orders --server "+frozen.Addr().String()+","+node, "remembers ids for 1h")
}

// sentTo returns what all connections that wait at l have sent, once they have ended.
func sentTo(t *testing.T, l net.Listener) string {
	t.Helper()
	last, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer last.Close()
	var sent strings.Builder
	for {
		c, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		if c.RemoteAddr().String() == last.LocalAddr().String() {
			c.Close()
			return sent.String()
		}
		_, _ = io.Copy(&sent, c) // a reset ends it too
		c.Close()
	}
}

// A command that meets a full disk says so, and does not wait for its timeout.
func TestRefusalIsTold(t *testing.T) {
	dir := t.TempDir()
	n := clitest.StartNode(t, dir, true)
	newCLI(t, n).ok("pub", "orders", "one")
	newCLI(t, n).ok("kv", "create", "shop")
	clitest.StopNode(t, n)
	n, err := broker.Start(t.Context(), broker.Config{Address: "127.0.0.1:0", DataDir: dir, Dev: true, MinFree: 1 << 60})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { clitest.StopNode(t, n) })
	c := newCLI(t, n)
	const advice = "do:  Free space, shorten the retention"
	var commands sync.WaitGroup // the node needs a moment to tell a full disk from a burst
	refused := func(c *shell, command string, words ...string) {
		commands.Go(func() { c.fails(problem.ExitError, strings.Fields(command+" --timeout 1h"), words...) })
	}
	refused(c, "stream create more", "error TW-4010: stream more was not created", "the disk is almost full", advice)
	refused(c, "pub orders two", "error TW-4010: the record was not stored", "why: the disk is almost full", advice)
	refused(c, "kv put shop a b", "error TW-4010: key a was not changed", "the disk is almost full", advice)
	refused(c, "pub orders two --json", `"stream": "orders"`, `"partition": 0`, `"detail": "DISK_FULL"`, `"transient": false`)
	refused(c, "stream edit orders --partitions 2 --yes --json", "TW-1010", `"detail": "DISK_FULL"`, `"transient": false`)
	refused(c, "pub nowhere two", "error TW-4010: the record was not stored", "why: the disk is almost full", advice)
	refused(c.typing("1\n2\n"), "pub orders", "error TW-4010: not every line was stored", "the disk is almost full",
		"no line is stored; continue from line 1", "Free space, shorten the retention")
	for _, args := range []string{"pub --subject orders", "pub --subject orders --in-flight 1", "pub --subject orders --rate 1000 --connections 3", "rtt --subject orders", "pub --subject nowhere"} {
		refused(c, "bench "+args, "error TW-4010: the benchmark did not finish", "the disk is almost full", advice)
	}
	commands.Wait()
	way := newDetour(t, n.Addr().String(), "orders.unanswered")
	p := spawn(t, "", "bench", "pub", "--subject", "orders.unanswered", "--server", way.address)
	<-way.accepted
	<-way.accepted // the first one only sees whether there is a node
	p.signal(os.Interrupt)
	p.ends(problem.ExitError, "interrupted after", "nothing was acknowledged: the disk is almost full", advice)
}

// A record without an ack is said not to be stored only where that is known.
func TestUnknownOutcomeIsSaid(t *testing.T) {
	n := clitest.StartNode(t, t.TempDir(), true)
	newCLI(t, n).ok("pub", "orders", "one")
	c := newCLI(t, nil)
	c.env["TIDEWIRE_SERVER"] = newDetour(t, n.Addr().String(), "swallowed").address
	c.fails(problem.ExitError, []string{"pub", "orders", "swallowed", "--timeout", "2s"}, "error TW-1047: the record may or may not be stored", "no ack came for 2.00 s", "check with `tidewire sub`")
	c.typing("swallowed\n").fails(problem.ExitError, []string{"pub", "orders", "--timeout", "2s"}, "error TW-6008: not every line was stored", "line 1 may or may not be", "Check that the node is running")
	c.fails(problem.ExitError, []string{"stream", "create", "s", "--subject", "swallowed", "--timeout", "2s"}, "stream s may or may not have been created")
}

// A lost connection is said once.
func TestConnectionLostIsSaid(t *testing.T) {
	n := clitest.StartNode(t, t.TempDir(), true)
	newCLI(t, n).ok("pub", "s", "one")
	way := newDetour(t, n.Addr().String(), "")
	var out, stderr clitest.Buffer
	a := &cli.App{In: strings.NewReader(""), Out: &out, Err: &stderr, Getenv: func(string) string { return "" }}
	done := make(chan int)
	go func() { done <- run(a, []string{"sub", "s", "--count", "2", "--server", way.address}) }()
	waitFor(t, "the record", func() bool { return out.String() == "one\n" })
	(<-way.accepted).Close()
	waitFor(t, "the notice", func() bool { return strings.Contains(stderr.String(), "connection lost ("+way.address) })
	newCLI(t, n).ok("pub", "s", "two")
	if code := <-done; code != 0 || strings.Contains(stderr.String(), "connection was lost") {
		t.Errorf("exit code %d: %s", code, stderr.String())
	}
}

// detour stands between clients and a node.
type detour struct {
	address  string
	accepted chan net.Conn // those of clients
}

// newDetour passes everything on, until a client says swallow, if that is not empty: from there on its connection is silent.
// changes are old and new texts of what the node says.
func newDetour(t *testing.T, to, swallow string, changes ...string) *detour {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	r := &detour{l.Addr().String(), make(chan net.Conn, 100)}
	var running sync.WaitGroup
	ctx, stop := context.WithCancel(context.Background())
	running.Go(func() {
		for {
			from, err := l.Accept()
			if err != nil {
				return
			}
			context.AfterFunc(ctx, func() { from.Close() })
			node, err := net.Dial("tcp", to)
			if err != nil {
				from.Close()
				continue
			}
			r.accepted <- from
			running.Go(func() {
				defer from.Close()
				said, b := strings.NewReplacer(changes...), make([]byte, 64<<10)
				for {
					n, err := node.Read(b)
					if _, failed := said.WriteString(from, string(b[:n])); err != nil || failed != nil {
						return
					}
				}
			})
			running.Go(func() {
				defer node.Close()
				b := make([]byte, 64<<10)
				for {
					n, err := from.Read(b)
					if err != nil {
						return
					}
					if swallow != "" && strings.Contains(string(b[:n]), swallow) {
						<-ctx.Done()
						return
					}
					if _, err := node.Write(b[:n]); err != nil {
						return
					}
				}
			})
		}
	})
	t.Cleanup(func() {
		l.Close()
		stop()
		running.Wait()
	})
	return r
}
