package main

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/text/problem"
)

// What differs between machines, beside scrubs.
func scrubNode(s string) string {
	for _, x := range []struct{ re, with string }{
		{regexp.QuoteMeta(broker.Built) + `, go\S+, \w+/\w+`, "VERSION"},
		{`of cluster [0-9a-f]{32}`, "of cluster CLUSTER"},
		{`(?m)^up .*, since`, "up SPAN, since"},
		{`(?m)^(connections|max_connections|max_partitions|max_requests|max_conversations|max_cursors) +\S+$`, "$1  COUNT"},
	} {
		s = regexp.MustCompile(x.re).ReplaceAllString(s, x.with)
	}
	return scrub(s)
}

// A node that runs shows itself and its configuration, and reloads it: what changed, what needs a restart, what is wrong.
func TestNodeThatRuns(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "c.yaml")
	clitest.WriteFile(t, file, "limits: {max-requests: 9}\n")
	p := spawn(t, "", "server", "--config", file, "--data", filepath.Join(dir, "data"), "--listen", "127.0.0.1:0")
	c := newCLI(t, nil)
	c.env["TIDEWIRE_SERVER"] = p.ready()
	var story strings.Builder
	step := func(args string) {
		r := c.run(strings.Fields(args)...)
		fmt.Fprintf(&story, "$ tidewire %s\n%s%s", args, scrubNode(r.out), strings.ReplaceAll(scrub(r.err), dir, "DIR"))
		if r.code != 0 {
			fmt.Fprintf(&story, "exit code %d\n", r.code)
		}
	}
	step("node show")
	step("health")
	step("health --quiet")
	step("health -o yaml")
	step("config reload")
	clitest.WriteFile(t, file, "limits: {max-requests: 10}\nstorage: {segment-bytes: 8MiB}\n")
	step("config reload")
	clitest.WriteFile(t, file, "limits: {max-requests: 11}\n")
	step("config reload -o json")
	clitest.WriteFile(t, file, "limts: {max-requests: 11}\n")
	step("config reload")
	step("config show --node --config x")
	step("config show --node --log-level info")
	step("config show --server x")
	step("health --wait -1s")
	clitest.Golden(t, "node.txt", story.String())

	var settings []shownSetting
	if err := json.Unmarshal([]byte(c.ok("config", "show", "--node", "--origin", "-o", "json")), &settings); err != nil {
		t.Fatal(err)
	}
	seen := map[string]shownSetting{}
	for _, s := range settings {
		seen[s.Key] = s
	}
	if s := seen["limits.max-requests"]; string(s.Value) != "11" || s.Origin != file+":1:10" || s.Change != "reload" {
		t.Errorf("the node has %+v", s)
	}
	if s := seen["listen"]; s.Origin != "--listen" || s.Change != "restart" {
		t.Errorf("the node has %+v", s)
	}
	if wide := c.ok("config", "show", "-o", "wide"); !strings.HasPrefix(wide, "SETTING ") || !strings.Contains(wide, "log.level") {
		t.Errorf("wide:\n%s", wide)
	}
	var n nodeJSON
	if err := json.Unmarshal([]byte(c.ok("node", "show", "-o", "json")), &n); err != nil {
		t.Fatal(err)
	}
	if n.ID != 1 || len(n.Cluster) != 32 || n.Addresses[0] != c.env["TIDEWIRE_SERVER"] || n.Disk.Total == 0 || len(n.Limits) == 0 || n.Uptime <= 0 {
		t.Errorf("the node is %+v", n)
	}
	p.signal(syscall.SIGTERM)
	p.ends(0)
	c.fails(problem.ExitError, []string{"health", "--timeout", "5s"}, "error TW-5001: no answer from "+c.env["TIDEWIRE_SERVER"])
	if r := c.run("health", "--quiet", "--wait", "50ms"); r.code != problem.ExitError || r.out+r.err != "" {
		t.Errorf("--quiet of a node that is gone: %+v", r)
	}
}

// A configuration is shown and reloaded by nodes that have one.
func TestNodeWithoutSettings(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	c.fails(problem.ExitError, []string{"config", "reload"}, "error TW-4105: the configuration was not reloaded")
	c.fails(problem.ExitError, []string{"config", "show", "--node"}, "error TW-4105: ")
}

// Where HTTP and the admin API have an address of their own, the verbs find it by that of the clients.
func TestAdminElsewhere(t *testing.T) {
	p := spawn(t, "", "server", "--data", filepath.Join(t.TempDir(), "data"), "--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0")
	c := newCLI(t, nil)
	c.env["TIDEWIRE_SERVER"] = p.ready()
	c.ok("stream", "create", "orders")
	c.ok("stream", "rm", "orders", "--yes")
	if out := c.ok("stream", "undelete", "orders"); out != "stream orders is back\n" {
		t.Errorf("undelete says %q", out)
	}
	if out := c.ok("health"); !strings.HasPrefix(out, c.env["TIDEWIRE_SERVER"]+" is ready\n") {
		t.Errorf("health says %q", out)
	}
	c.ok("node", "show")
	_, version, err := (*cli.Proof)(nil).Get(t.Context(), c.env["TIDEWIRE_SERVER"], "/version")
	if err != nil {
		t.Fatal(err)
	}
	admin := (*cli.Proof)(nil).AdminAddress(t.Context(), c.env["TIDEWIRE_SERVER"])
	if version.StatusCode != http.StatusMisdirectedRequest || admin == "" {
		t.Fatalf("%s, %q", version.Status, admin)
	}
	c.fails(problem.ExitError, []string{"pub", "orders", "x", "--server", admin}, "TW-5004", "that is a node's port for its admin API", "give the address that its clients use")
	c.ok("node", "show", "--server", admin)
	c.ok("node", "show", "--server", newDetour(t, admin, "").address) // it ends the connection in another way

	// Behind a port mapping the address that the node names leads nowhere, or to another cluster.
	other := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	other.ok("stream", "create", "orders")
	c.ok("kv", "create", "users")
	for named, why := range map[string]string{"127.0.0.1:00001": "connection refused", other.env["TIDEWIRE_SERVER"]: "a node of another cluster answers there"} {
		mapped := newDetour(t, c.env["TIDEWIRE_SERVER"], "", admin, named).address
		c.fails(problem.ExitError, []string{"node", "show", "--server", mapped}, "error TW-5012: the node cannot be shown", mapped+" serves only clients, and names "+named, why, "--server ADDRESS")
		c.fails(problem.ExitError, []string{"stream", "rm", "orders", "--yes", "--server", mapped}, "error TW-5012: stream orders was not deleted")
		c.fails(problem.ExitError, []string{"kv", "create", "users", "--server", mapped}, "error TW-5012: KV bucket users exists, but its settings were not compared")
		c.fails(problem.ExitError, []string{"stream", "create", "users", "--server", mapped}, "error TW-5012: stream users exists, but its settings were not compared")
		c.says("stream create orders --server "+mapped, "already exists")
		c.ok("stream", "rm", "orders", "--yes", "--server", mapped+","+admin)
		c.ok("stream", "undelete", "orders", "--server", admin+","+mapped)
	}
	c.fails(problem.ExitError, []string{"health", "--server", newDetour(t, c.env["TIDEWIRE_SERVER"], "", admin, "127.0.0.1:00001").address}, "error TW-5012: ", "names 127.0.0.1:00001")
	other.ok("stream", "show", "orders")
	gone := healthServer(t, func() (int, string) { return http.StatusMisdirectedRequest, "" })
	c.fails(problem.ExitError, []string{"health", "--server", gone}, "the answer is not the health report of a node")
}

// healthServer answers what say gives.
func healthServer(t *testing.T, say func() (int, string)) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := &http.Server{ReadHeaderTimeout: 10 * time.Second, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		code, text := say()
		w.WriteHeader(code)
		_, _ = w.Write([]byte(text))
	})}
	done := make(chan struct{})
	go func() { defer close(done); _ = s.Serve(l) }()
	t.Cleanup(func() { s.Close(); <-done })
	return l.Addr().String()
}

// The refusal is neither HTTP nor TLS.
func TestHealthAtTheConnectionLimit(t *testing.T) {
	t.Parallel()
	_, certs := clitest.Authority(t)
	for dir, options := range map[string][]client.Option{"": nil, certs: {client.WithCertificates(certs)}} {
		n, err := broker.Start(t.Context(), broker.Config{Address: "127.0.0.1:0", DataDir: t.TempDir(), Certs: dir, MaxConnections: 1})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { clitest.StopNode(t, n) })
		only, err := client.Connect(t.Context(), n.Addr().String(), options...)
		if err != nil {
			t.Fatal(err)
		}
		defer only.Close()
		c := newCLI(t, n)
		c.env["TIDEWIRE_CERTS"] = dir
		c.fails(problem.ExitError, []string{"health"}, "refuses the connection", "raise limits.max-connections", "Wait a moment")
		if got, want := c.run("health").out, n.Addr().String()+" refuses the connection\n"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// A node refuses browsers that use a name which it does not know. Commands work under any name.
func TestHealthUnderAnotherName(t *testing.T) {
	_, port, _ := net.SplitHostPort(clitest.StartNode(t, t.TempDir(), false).Addr().String())
	newCLI(t, nil).ok("health", "--wait", "30s", "--server", "alias.localhost:"+port)
}

func TestHealth(t *testing.T) {
	const bad, good = "[+] loops\n[-] disk: full: 0 B free\nof 1 GiB\nnot ok\n", "[+] loops\n[+] disk\nok\n"
	failing := healthServer(t, func() (int, string) { return 503, bad })
	ready := healthServer(t, func() (int, string) { return 200, good })
	other := healthServer(t, func() (int, string) { return 200, "<html>\n" })
	var asked atomic.Int32
	later := healthServer(t, func() (int, string) {
		if asked.Add(1) < 3 {
			return 503, bad
		}
		return 200, good
	})
	c := newCLI(t, nil)
	r := c.run("health", "--server", failing)
	if r.code != problem.ExitError || !strings.Contains(r.out, "  loops  ok\n") || !strings.Contains(r.out, "fails  full: 0 B free") {
		t.Errorf("%+v", r)
	}
	if !strings.Contains(r.err, "error TW-6035: "+failing+" is not ready\n  why: disk: full: 0 B free\n") {
		t.Errorf("it says %q", r.err)
	}
	c.fails(problem.ExitError, []string{"health", "--server", other}, "TW-5010", "no answer from "+other, "the answer is not the health report of a node")
	c.fails(problem.ExitError, []string{"health", "--server", ready + "," + failing}, failing+" is not ready")
	if out := c.ok("health", "--server", later, "--wait", "30s"); out != later+" is ready\n  loops  ok\n  disk   ok\n" {
		t.Errorf("--wait shows %q", out)
	}
	var nodes []cli.HealthJSON
	r = c.run("health", "--server", failing+","+ready, "-o", "json")
	if err := json.Unmarshal([]byte(r.out), &nodes); err != nil || r.code != problem.ExitError || len(nodes) != 2 || nodes[0].Ready || !nodes[1].Ready {
		t.Errorf("%+v, %v", r, err)
	}
	if got := nodes[0].Checks[1]; got != (cli.CheckJSON{Name: "disk", Reason: "full: 0 B free\nof 1 GiB"}) {
		t.Errorf("the check is %+v", got)
	}
}
