package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/tidewire/tidewire/broker"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/text/problem"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const wantedFile = `streams:
  orders:
    partitions: 3
    max_age: 30d
  dead:
  users:
    subjects: users
    keep_latest: 5
  old:
    sealed: true
consumers:
  billing:
    filter: orders.>
  mail:
    kind: queue
    filter: *.new
    ack_wait: 1m
    max_deliveries: 5
    backoff: [1s, 1m]
    dead_letter: dead.mail
rules:
  - allow admin admin >
  - allow shop publish,read orders.>
  - member alice shop
quotas:
  shop:
    publish_bytes: 10 MB
`

// applying returns the arguments that apply standard input.
func applying(flags ...string) []string { return append([]string{"apply", "-f", "-"}, flags...) }

func TestApply(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	var story strings.Builder
	step := func(about, file string, flags ...string) {
		before := c.ok("export")
		r := c.typing(file).run(applying(flags...)...)
		fmt.Fprintf(&story, "$ tidewire %s # %s\n%s%s", strings.Join(applying(flags...), " "), about, scrubWords(r.out), scrubWords(r.err))
		if changed := c.ok("export") != before; changed != strings.Contains(r.out, "\nmade ") {
			t.Errorf("%s: changed is %v after %+v", about, changed, r)
		}
	}
	step("an empty cluster", wantedFile, "--dry-run")
	c.typing(wantedFile).ok(applying()...)
	step("again", wantedFile, "--prune")
	exported := c.ok("export")
	story.WriteString("$ tidewire export\n" + exported)
	step("the export", exported, "--prune")
	other := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	other.typing(exported).ok(applying()...)
	if got := other.ok("export"); got != exported {
		t.Errorf("an empty cluster exports\n%s", got)
	}

	for range 3 {
		c.ok("pub", "orders.new", "an order", "--key", "k")
	}
	lower := "streams:\n  orders:\n    max_records: 1\n"
	step("a loss", lower)
	step("a loss, as JSON", lower, "--dry-run", "--json")
	step("no loss", "streams:\n  orders:\n    max_age: 60d\nconsumers:\n  mail: {kind: queue, filter: *.new, dead_letter: dead.mail}\n  late: {filter: orders.>, from: next}")
	for name, behind := range map[string]string{"billing": "3", "mail": "3", "late": "0"} { // apply has taken no record
		if got := c.ok("consumer", "show", name, "-o", "yaml"); !strings.Contains(got, "records: "+behind+"\n") {
			t.Errorf("%s is not %s behind:\n%s", name, behind, got)
		}
	}
	step("a queue without settings", "consumers:\n  mail: {kind: queue, filter: *.new}", "--yes")
	step("not possible", "streams:\n  fine:\n  orders: {partitions: 2}\n  old:\nconsumers:\n  billing: {filter: orders.new}")
	step("the node refuses", "streams:\n  fine:\n  wide: {replicas: 3}")
	step("mistakes", "streams:\n  fine:\n  orders:\n    max_agee: 7d\n    max_bytes: lots")
	moved := "streams:\n  shop: {subjects: [orders.>]}\n  users: {subjects: users, keep_latest: 5}\nconsumers:\n  billing: {filter: orders.>}\nquotas:"
	step("prune without a terminal", moved, "--prune")
	c.typing(moved).ok(applying("--prune", "--yes")...)
	step("again", moved, "--prune")
	step("a pruned stream", "streams:\n  dead:")
	story.WriteString("$ tidewire export\n" + c.ok("export"))
	clitest.Golden(t, "apply.txt", story.String())

	c.ok("context", "add", "prod", "--server", c.env["TIDEWIRE_SERVER"], "--protected")
	c.typing("streams:").fails(problem.ExitUsage, applying("--prune", "--yes"), "--yes=prod")
	c.typing("streams:").ok(applying("--prune", "--yes=prod")...)
}

// A team applies its own file, and cannot touch what belongs to others. An administrator cannot lock itself out.
func TestApplyWithFewRights(t *testing.T) {
	_, certs := clitest.Authority(t)
	n, err := broker.Start(t.Context(), broker.Config{Address: "127.0.0.1:0", DataDir: t.TempDir(), Certs: certs})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { clitest.StopNode(t, n) })
	admin, shop := newCLI(t, n), newCLI(t, n)
	admin.env["TIDEWIRE_CERTS"] = certs
	shop.env["TIDEWIRE_TOKEN"] = strings.TrimSpace(admin.ok("token", "create", "shop"))
	admin.typing("streams: {jobs: {}, secret: {}}\nconsumers: {work: {filter: jobs.>}}\nrules:\n- allow shop create,read orders.>\n- allow shop read jobs.a\n- allow shop create blind\nquotas: {shop: {streams: 1}}").ok(applying()...)
	before := admin.ok("export")
	token := shop.env["TIDEWIRE_TOKEN"]
	for _, args := range [][]string{applying(), {"stream", "create", token}, {"kv", "create", token}} {
		if r := admin.typing("streams: {" + token + ": }").run(args...); r.code == 0 || !strings.Contains(r.err, "a token stands") || strings.Contains(r.out+r.err, token) {
			t.Errorf("%s with a token as the name: %+v", args[0], r)
		}
	}
	own := "streams:\n  orders: {subjects: orders.>}\nconsumers:\n  billing: {filter: orders.>}\n"
	for file, says := range map[string]string{
		"streams: {blind: {subjects: blind}}\nconsumers: {c: {filter: blind}}": "TW-1007",
		own + "  mail: {kind: queue, filter: orders.>, dead_letter: jobs.a}":   "may not publish",
		"streams: {a: {subjects: orders.a}, b: {subjects: orders.b}}":          "shop would have more than 1 stream",
		own + "rules: []":                         "rules need the admin permission",
		own + "quotas: {shop: {streams: 9}}":      "quotas need the admin permission",
		own + "  spy: {filter: jobs.>}":           "TW-1007",
		"streams: {a: {subjects: orders.a}, b: }": "TW-1007",
	} {
		shop.typing(file).fails(problem.ExitError, applying(), "nothing was changed", says)
	}
	admin.typing("rules: [allow shop admin >]").fails(problem.ExitError, applying("--prune", "--yes"), "you, admin, could not change the rules")
	if got := admin.ok("export"); got != before {
		t.Errorf("refused files have changed the cluster:\n%s", got)
	}
	if r := shop.typing(own).run(applying("--prune")...); r.code != 0 || !strings.Contains(r.err, "stream jobs stays") || strings.Contains(r.err, "consumer work") {
		t.Errorf("%+v", r)
	}
	if got := shop.typing(shop.ok("export")).ok(applying("--prune")...); got != "nothing to change\n" {
		t.Errorf("the export of the team: %s", got)
	}
	if r := shop.run("consumer", "show", "work"); !strings.Contains(r.err, `may not see the consumer "work"`) || strings.Contains(shop.ok("consumer", "ls"), "work") {
		t.Errorf("the team sees a consumer that reads more than it may: %+v", r)
	}

	// The team uses the name of the administrator's consumer in its own stream.
	shop.typing("consumers: {work: {kind: queue, filter: orders.>}}").ok(applying()...)
	if r := admin.typing("consumers: {work: {filter: jobs.>}, billing: {filter: orders.>}}").run(applying("--prune")...); r.out != "nothing to change\n" || !strings.Contains(r.err, "work that reads orders.>; it stays") {
		t.Errorf("%+v", r)
	}
	if both := admin.ok("export"); !strings.Contains(both, "  work:\n    - filter: jobs.>\n    - kind: queue\n") || admin.typing(both).ok(applying("--prune")...) != "nothing to change\n" {
		t.Errorf("the export has not both consumers:\n%s", both)
	}
	if got := admin.typing("consumers: {billing: {filter: orders.>}}").ok(applying("--prune", "--dry-run")...); !strings.Contains(got, "reads jobs.>") || !strings.Contains(got, "reads orders.>") {
		t.Errorf("the warning does not name both consumers:\n%s", got)
	}

	admin.ok("acl", "allow", "shop", "admin", ">")
	shop.typing("streams: {more: }\nquotas: {shop: {streams: 4}}").ok(applying()...) // the old quota would refuse the stream
	shop.typing("rules: [allow admin admin >]").fails(problem.ExitError, applying("--prune", "--yes"), "you, shop, could not change the rules")
}

// A stream of NATS clients is not exported, is not pruned, and keeps its settings through a change.
func TestApplyKeepsNATSSettings(t *testing.T) {
	n := clitest.StartNode(t, t.TempDir(), false)
	conn, err := grpc.NewClient(n.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	api, c := adminv1.NewStreamServiceClient(conn), newCLI(t, n)
	if _, err = api.CreateStream(t.Context(), &adminv1.CreateStreamRequest{Stream: &adminv1.Stream{Name: "files", Restoring: true, NatsSettings: `{"name":"files","description":"mine"}`}}); err == nil {
		_, err = api.UpdateStream(t.Context(), &adminv1.UpdateStreamRequest{Stream: &adminv1.Stream{Name: "files"}, UpdateMask: &fieldmaskpb.FieldMask{Paths: []string{"restoring"}}})
	}
	if err != nil {
		t.Fatal(err)
	}
	r := c.run("export")
	if strings.Contains(r.out, "files") || !strings.Contains(r.err, "stream files is left out") {
		t.Errorf("%+v", r)
	}
	c.typing(r.out).ok(applying("--prune", "--yes")...)
	c.typing("streams: {files: {max_age: 7d}}").ok(applying()...)
	got, err := api.GetStream(t.Context(), &adminv1.GetStreamRequest{Name: "files"})
	if err != nil || got.Stream.Retention.MaxAge == nil || !strings.Contains(got.Stream.NatsSettings, "mine") {
		t.Errorf("%v, %v", got, err)
	}
}

// New settings reach every partition of a queue, and a worker that uses the queue goes on.
func TestApplyToQueueInUse(t *testing.T) {
	n := clitest.StartNode(t, t.TempDir(), false)
	c := newCLI(t, n)
	c.typing("streams: {jobs: {partitions: 8}}\nconsumers: {work: {kind: queue, filter: jobs.>}}").ok(applying()...)
	if got := c.ok("consumer", "show", "work", "-o", "yaml"); strings.Count(got, " partition: ") != 8 {
		t.Errorf("not all partitions have the queue:\n%s", got)
	}
	cl, err := client.Connect(t.Context(), n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	worker, err := cl.Queue(t.Context(), "work", "jobs.>", client.JoinAll())
	if err != nil {
		t.Fatal(err)
	}
	c.typing("consumers: {work: {kind: queue, filter: jobs.>, ack_wait: 5m}}").ok(applying()...)
	c.ok("pub", "jobs.new", "a job")
	for d, err := range worker.All(t.Context()) {
		if err != nil || string(d.Value) != "a job" {
			t.Errorf("the worker gets %q, %v", d.Value, err)
		}
		break
	}
	if got := c.ok("export"); !strings.Contains(got, "ack_wait: 5m") {
		t.Error(got)
	}
}

func TestApplySeveralFiles(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	file := filepath.Join(t.TempDir(), "a.yaml")
	if err := os.WriteFile(file, []byte("streams:\n  a:\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	both := []string{"apply", "-f", file, "-f", "-", "--prune", "--yes"}
	c.ok("stream", "create", "old")
	c.typing("streams:\n  b:\n    subjects: x,y").fails(0, both, "one subject, with its comma")
	c.typing("streams: {a: }").fails(problem.ExitConfig, both, "standard input:1: stream a is already defined at "+file+":2")
	c.typing("").fails(problem.ExitConfig, both, "standard input: it has none of the sections")
	if got := c.ok("export"); !strings.Contains(got, "  a:") || !strings.Contains(got, "  b:") || strings.Contains(got, "old") {
		t.Errorf("the cluster has\n%s", got)
	}
}

// Two consumers have the name billing, and one of them has several filters.
func TestApplySeveralFilters(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	const groups = "streams: {a: , b: , c: }\nconsumers:\n  billing: [{filter: [b.x, a.x]}, {filter: c.x}]\n"
	const file = groups + "  mail: {kind: queue, filter: [a.y, a.x, later.x]}\n"
	c.typing(file).ok(applying()...)
	exported := c.ok("export")
	for _, want := range []string{"- filter: [a.x, b.x]\n", "- filter: c.x\n", "filter: [a.x, a.y, later.x]\n"} {
		if !strings.Contains(exported, want) {
			t.Errorf("the export lacks %q:\n%s", want, exported)
		}
	}
	for _, same := range []string{file, exported} {
		if out := c.typing(same).ok(applying("--prune")...); strings.Contains(out, "\nmade ") {
			t.Errorf("%s changes something:\n%s", same, out)
		}
	}
	c.typing(strings.Replace(file, "b.x, ", "", 1)).fails(1, applying(), "cannot change filter from a.x, b.x to a.x")
	c.typing(file+"  loop: {kind: queue, filter: [a.x, b.x], dead_letter: b.x}").fails(78, applying(), "matches dead_letter")
	c.typing(groups).ok(applying("--prune", "--yes")...)
	if out := c.ok("consumer", "ls"); strings.Contains(out, "mail") || !strings.Contains(out, "billing") {
		t.Errorf("after --prune:\n%s", out)
	}
}
