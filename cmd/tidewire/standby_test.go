package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/mirror"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// twoSites returns the shells of two nodes, and for each the flags that name it as the source.
func twoSites(t *testing.T) (a, b *shell, fromA, fromB string) {
	a, b = newCLI(t, clitest.StartNode(t, t.TempDir(), true)), newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	return a, b, " --all --from " + a.env["TIDEWIRE_SERVER"], " --all --from " + b.env["TIDEWIRE_SERVER"]
}

// clients connects to the node of the shell.
func (c *shell) clients() mirror.Cluster {
	address := c.env["TIDEWIRE_SERVER"]
	conn := sure(grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials())))
	cl := sure(client.Connect(c.t.Context(), address))
	c.t.Cleanup(func() { _, _ = conn.Close(), cl.Close() })
	return mirror.Cluster{Admin: conn, Client: cl}
}

func (c *shell) refuses(code int, line string, words ...string) {
	c.t.Helper()
	c.fails(code, strings.Fields(line), words...)
}

func (c *shell) holds(filter, want string) {
	c.t.Helper()
	if got := strings.Join(strings.Fields(c.ok("sub", filter, "--from", "first", "--no-follow")), " "); got != want {
		c.t.Errorf("%s has %q, want %q", filter, got, want)
	}
}

// A delayed job keeps the floor of the queue at 0, so each later ack is a single one.
func TestStandbyRoundTrip(t *testing.T) {
	t.Parallel()
	a, b, fromA, fromB := twoSites(t)
	a.says("pub jobs later --delay 24h")
	a.pubs("jobs", "1 2 3")
	a.works("jobs", "1 2")
	b.says("mirror --once"+fromA, "1 stream: copied 4 records and 1 consumer; complete up to")
	b.refuses(1, "pub jobs x", "read-only standby", "the cluster that takes the writes")
	b.refuses(1, "sub jobs --queue workers --count 1", "read-only standby")
	b.refuses(1, "consumer seek workers first --yes", "read-only standby")
	a.refuses(1, "mirror --once"+fromB, "no mirror in both directions")

	a.pubs("jobs", "4 5")
	a.works("jobs", "3")
	b.says("mirror promote --dry-run"+fromA, "1 stream would move")
	b.refuses(2, "mirror promote"+fromA, "give --yes")
	a.pubs("mail", "new")
	b.says("mirror promote --yes"+fromA, "promoted 2 streams")
	a.refuses(1, "pub jobs x", "read-only, because it moves to "+b.env["TIDEWIRE_SERVER"])
	a.refuses(1, "sub jobs --queue workers --count 1", "read-only")
	b.refuses(1, "mirror promote --cancel"+fromA, "takes writes already")
	b.says("mirror"+fromA, "the mirror has ended")
	b.works("jobs", "4")
	b.typing("consumers: {workers: {filter: jobs, kind: queue, ack_wait: 7m}}").ok(applying("--yes")...)

	a.refuses(2, "mirror --once"+fromB, "give --yes")
	a.says("mirror --once --yes"+fromB, "jobs: no record is only at the target; it continues without a full copy", "copied 0 records")
	a.says("mirror promote --yes" + fromB)
	a.says("mirror --yes"+fromB, "the mirror has ended") // each stream has a fork that names the other
	a.works("jobs", "5")
	a.says("consumer show workers", "7m")
	b.says("mirror --once --yes"+fromA, "without a full copy")
	b.holds("jobs", "later 1 2 3 4 5")
}

func TestStandbyTakesOverFailedJobs(t *testing.T) {
	t.Parallel()
	a, b, fromA, _ := twoSites(t)
	a.pubs("jobs", "1 2 3 4")
	a.says("consumer create workers --queue --filter jobs")
	a.says("consumer reject workers 0 --reason timeout --yes")
	a.says("consumer reject workers 1 --reason obsolete --yes")
	a.works("jobs", "3")
	b.says("mirror --once" + fromA)
	b.says("consumer failed workers", "timeout", "obsolete")
	b.refuses(1, "consumer redrive workers --yes", "read-only standby")

	a.says("consumer discard workers --reason obsolete --yes")
	a.says("consumer reject workers 3 --reason refused --yes")
	b.says("mirror promote --yes" + fromA)
	b.says("consumer failed workers", "timeout", "refused")
	b.says("consumer redrive workers --yes", "2 failed jobs were redriven")
	b.pubs("jobs", "5")
	b.works("jobs", "1 4 5")
}

// The standby would forget such a discard with the next copy.
func TestStandbyRefusesDiscardOfDeadLetters(t *testing.T) {
	t.Parallel()
	a, b, fromA, _ := twoSites(t)
	a.pubs("jobs", "1")
	a.says("stream create dead")
	a.says("consumer create workers --queue --filter jobs --dead-letter dead")
	a.says("consumer reject workers 0 --yes")
	a.says("sub dead --from first --count 1")
	b.says("mirror --once" + fromA)
	b.refuses(1, "consumer discard workers --yes", "read-only standby")
	b.says("consumer failed workers", "dead-letter")
}

// An unplanned promotion takes a queue back, here to a job that the lost cluster had finished.
func TestForwardAfterUnplannedPromotion(t *testing.T) {
	t.Parallel()
	a, b, fromA, _ := twoSites(t)
	forward := func(at *shell, count int) {
		q := sure(at.clients().Client.Queue(t.Context(), "workers", "jobs"))
		defer q.Close()
		for range count {
			job := sure(q.Fetch(t.Context(), 1, time.Minute))[0]
			if err := errors.Join(job.Forward(t.Context(), client.Message{Subject: "ledger", Value: job.Value}), q.Flush(t.Context())); err != nil {
				t.Fatal(err)
			}
		}
	}
	a.says("stream create ledger")
	a.pubs("jobs", "1 2 3")
	forward(a, 1)
	b.says("mirror --once" + fromA)
	a.pubs("jobs", "lost")
	forward(a, 3)
	b.says("mirror promote --all --source-lost --yes")
	b.pubs("jobs", "4")
	forward(b, 3)
	b.holds("ledger", "1 2 3 4")
}

func TestFailbackSavesBeforeItDeletes(t *testing.T) {
	t.Parallel()
	a, b, fromA, fromB := twoSites(t)
	a.pubs("orders", "1 2")
	a.pubs("users", "ann")
	a.says("pub users bob --key bob")
	a.pubs("anew", "old")
	a.says("kv create config")
	a.says("kv put config k 1")
	b.says("mirror --once" + fromA)
	a.says("stream rm anew --yes")
	a.pubs("anew", "only-5")
	a.says("kv put config k only-6")
	a.pubs("orders", "only-1 only-2")
	a.pubs("late", "only-3")
	b.refuses(2, "mirror promote --all --yes", "--source-lost")
	b.says("mirror promote --all --source-lost --yes", "promoted 4 streams", "complete up to")
	b.refuses(1, "mirror promote --yes --streams orders --from "+a.env["TIDEWIRE_SERVER"], "both clusters have taken writes")
	b.pubs("orders", "3 4 5")
	b.says("stream purge users --key bob --yes", a.env["TIDEWIRE_SERVER"])

	a.refuses(1, "mirror orders --once --from "+b.env["TIDEWIRE_SERVER"], "2 records that the source lacks", "--save DIR")
	a.refuses(2, "mirror --once --yes"+fromB, "3 acknowledged records", "anew: the source has no successor of this stream, so it stays as it is, with up to 1 record", "late: the source has no successor", "nothing was changed")
	a.pubs("orders", "only-4")
	dir := filepath.Join(t.TempDir(), "rescued")
	clitest.WriteFile(t, dir, "a file where the directory should be")
	a.refuses(1, "mirror --once --yes --save "+dir+fromB, "TW-6083")
	a.holds("orders", "1 2 only-1 only-2 only-4")
	a.refuses(1, "pub orders x", "read-only")
	b.refuses(1, "mirror promote --yes --streams orders --from "+a.env["TIDEWIRE_SERVER"], "both clusters have taken writes")
	a.holds("anew", "only-5")
	a.says("stream rm anew --yes")
	if err := os.Remove(dir); err != nil {
		t.Fatal(err)
	}
	a.says("mirror --once --yes --save "+dir+fromB, "orders: saved 3 records", "config: saved 1 record", "the source has erased")
	b.typing(string(sure(os.ReadFile(sure(filepath.Glob(dir + "/orders-*.jsonl"))[0])))).ok("pub", "--from-json")
	a.says("mirror promote --yes" + fromB)
	a.holds("orders", "1 2 3 4 5 only-1 only-2 only-4")
	a.holds("users", "ann")
	a.holds("late", "only-3")
}

func TestStandbyKeepsWhatTheSourceDeletes(t *testing.T) {
	t.Parallel()
	a, b, fromA, _ := twoSites(t)
	for _, stream := range []string{"gone", "anew", "jobs", "purged"} {
		a.pubs(stream, "1 2")
	}
	a.says("pub users ann --key ann")
	a.says("pub users bob --key bob")
	a.says("kv create config")
	a.says("kv put config k secret")
	a.says("kv rm config k")
	a.works("jobs", "1 2")
	a.says("sub jobs --as audit --from first --count 1")
	a.says("acl allow ann read jobs")
	b.says("mirror --once --access" + fromA)
	a.says("stream purge purged --before 1 --yes")
	a.says("stream purge users --key bob --yes")
	a.says("stream purge config --key k --yes")
	a.says("stream rm gone --yes")
	a.says("stream rm anew --yes")
	a.pubs("anew", "3")
	a.says("consumer rm audit --yes")
	a.says("consumer seek workers first --yes")
	a.says(fmt.Sprint("acl rm ", strings.Count(a.ok("acl", "ls", "--json"), `"effect"`)))
	b.refuses(1, "mirror --once --access"+fromA, "stream anew: the stream was recreated", "stream gone: it is deleted at the source",
		"consumer audit exists only at the target", `only the target has the ACL "allow ann to read on jobs"`)
	b.holds("gone", "1 2")
	b.holds("anew", "1 2")
	b.says("consumer ls", "audit")
	b.refuses(1, "mirror promote --yes"+fromA, "recreated")
	a.pubs("jobs", "3")

	b.says("stream rm anew --yes")
	const revived = " has records again that were purged, erased or deleted only at the source, such as offset "
	b.says("mirror promote --yes"+fromA, "promoted 6 streams", "stream purged"+revived+"0", "stream users"+revived+"1",
		"if records of config were purged, erased or deleted only at the source")
	b.holds("purged", "1 2")
	b.holds("anew", "3")
	b.works("jobs", "1 2 3")
	b.refuses(1, "consumer show audit", "there is no consumer")
}

// The ends of the partitions agree, but the target has removed records by itself.
func TestStandbyHoldsWhatItsSourceHolds(t *testing.T) {
	t.Parallel()
	a, b, fromA, fromB := twoSites(t)
	a.says("stream create log --max-age 7d --max-bytes 1MiB")
	a.typing("1\n2\n3\n").ok("pub", "log", "--ttl", "1d")
	a.says("pub users ann --key ann")
	a.says("pub users bob --key bob")
	a.says("pub users eve --key eve")
	a.says("kv create config")
	for _, put := range []string{"a 1", "b 1", "a 2"} {
		a.says("kv put config " + put)
	}
	b.says("mirror --once" + fromA)
	b.says("stream purge log --before 2 --yes")
	b.says("stream purge users --key bob --yes")
	b.says("stream purge config --before 1 --yes") // as compaction could
	b.refuses(1, "mirror --once"+fromA, "stream log: the target has dropped records")
	b.says("stream rm log --yes")
	b.refuses(1, "mirror promote --yes"+fromA, "stream users: the target has dropped records", "offset 1")
	a.says("stream purge users --key bob --yes")
	b.says("mirror promote --yes" + fromA)

	a.says("stream purge log --before 2 --yes") // as an older retention would
	a.says("stream purge config --key b --yes")
	const dropped = ": no record is only at the target; it is deleted and copied again, because it has dropped records"
	a.says("mirror --once --yes"+fromB, "log"+dropped, "config"+dropped, "users: no record is only at the target; it continues")
	a.holds("log", "1 2 3")
}

// The source is lost already when the standby gets the erasures.
func TestFailbackKeepsErasuresOfTheStandby(t *testing.T) {
	t.Parallel()
	a, b, fromA, fromB := twoSites(t)
	a.says("pub users ann --key ann")
	a.says("pub users bob --key bob")
	a.says("kv create config")
	a.says("kv put config k secret")
	a.says("kv rm config k")
	b.says("mirror --once" + fromA)
	b.says("stream purge users --key bob --yes")
	b.says("stream purge config --key k --yes")
	b.says("mirror promote --all --source-lost --yes")
	const erased = ": no record is only at the target; it is deleted and copied again, because the source has erased"
	a.says("mirror --once --yes"+fromB, "users"+erased, "config"+erased)
	a.holds("users", "ann")
}

// Newer values and tombstones replace the older values at the old primary too.
func TestFailbackOfChangedBucket(t *testing.T) {
	t.Parallel()
	a, b, fromA, fromB := twoSites(t)
	a.says("kv create config")
	a.says("kv put config a old")
	a.says("kv put config b old")
	b.says("mirror --once" + fromA)
	b.says("mirror promote --yes" + fromA)
	b.says("kv put config a new")
	b.says("kv rm config b")
	a.says("mirror --once --yes"+fromB, "it continues without a full copy")
	a.says("kv get config a", "new")
	a.refuses(1, "kv get config b")
}

// Each standby needs a subject that the other one has.
func TestStandbyFollowsSwappedSubjects(t *testing.T) {
	t.Parallel()
	a, b, fromA, _ := twoSites(t)
	a.says("stream create x --subject p")
	a.says("stream create y --subject q")
	a.pubs("p", "1")
	a.works("*", "1")
	b.says("mirror --once" + fromA)
	a.says("stream edit x --remove-subject p --add-subject between --yes")
	a.says("stream edit y --remove-subject q --add-subject p --yes")
	a.says("stream edit x --remove-subject between --add-subject q --yes")
	a.pubs("q", "2")
	a.works("*", "2")
	b.says("mirror promote --dry-run --streams x --from "+a.env["TIDEWIRE_SERVER"], "consumer workers also needs a stream that does not move")
	b.says("mirror --once"+fromA, "complete up to")
	b.says("mirror promote --all --source-lost --yes")
	b.pubs("q", "3")
	b.works("*", "3")
}

func TestFailoverEndsTheMirror(t *testing.T) {
	t.Parallel()
	a, b := newSite(t, ""), newSite(t, "")
	a.pubs("jobs", "1")
	var out clitest.Buffer
	ended := make(chan int)
	go func() {
		app := &cli.App{Out: &out, Err: &out, Getenv: func(k string) string { return b.env[k] }, Environ: b.environ}
		ended <- run(app, []string{"mirror", "--all", "--from", a.node.Addr().String()})
	}()
	if !out.Await("complete up to", time.After(time.Minute)) {
		t.Fatal(out.String())
	}
	clitest.StopNode(t, a.node)
	b.says("mirror promote --all --source-lost --yes")
	if !out.Await("the mirror has ended", time.After(time.Minute)) || <-ended != 0 {
		t.Fatal(out.String())
	}
}

func TestMoveIsCalledOff(t *testing.T) {
	t.Parallel()
	a, b, fromA, _ := twoSites(t)
	a.pubs("jobs", "1")
	b.says("mirror --once" + fromA)
	interrupt := func() { // as a move that was killed after its second step
		sure(adminv1.NewStreamServiceClient(a.clients().Admin).UpdateStream(t.Context(), &adminv1.UpdateStreamRequest{
			Stream: &adminv1.Stream{Name: "jobs", ReadOnly: &adminv1.ReadOnly{MovesTo: "b"}}, UpdateMask: &fieldmaskpb.FieldMask{Paths: []string{"read_only"}}}))
		a.refuses(1, "pub jobs x", "read-only")
	}
	interrupt()
	b.says("mirror promote --cancel"+fromA, "takes writes again in 1 stream")
	a.works("jobs", "1")
	interrupt()
	b.says("mirror promote --cancel --target-lost --yes"+fromA, "takes writes again")
	a.pubs("jobs", "2")
	interrupt()
	b.says("mirror promote --yes"+fromA, "promoted 1 stream")
	b.works("jobs", "2")
}

func TestStandbyRefusals(t *testing.T) {
	t.Parallel()
	a, b, fromA, _ := twoSites(t)
	from := " --from " + a.env["TIDEWIRE_SERVER"]
	for line, want := range map[string]string{
		"mirror --from-certs nowhere" + fromA:        "of --from-certs cannot be used",
		"mirror orders" + fromA:                      "only one of them",
		"mirror --streams [" + from:                  "is no pattern",
		"mirror --streams=" + from:                   "--streams is empty",
		"mirror orders --access" + from:              "--access needs --all",
		"mirror --no-consumers" + fromA:              "only for one STREAM",
		"mirror --all --from nats://127.0.0.1:1":     "follows a Tidewire cluster",
		"mirror promote orders --dry-run":            "--dry-run needs --all",
		"mirror promote --target-lost" + fromA:       "needs --cancel",
		"mirror promote --source-lost --yes" + fromA: "source-lost",
	} {
		b.refuses(2, line, want)
	}
	a.refuses(1, "mirror --once"+fromA, "the same cluster")
	b.refuses(1, "mirror promote --all --source-lost --yes", "no standby stream")

	a.pubs("taken", "1")
	a.pubs("empty", "2")
	a.pubs("other", "3")
	b.says("stream create taken")
	b.says("stream create empty")
	b.pubs("taken", "own")
	b.refuses(1, "mirror --once --streams empty,other"+from, "with --yes, it becomes a standby")
	b.holds("other", "3")
	a.pubs("unchosen", "4")
	b.refuses(1, "mirror --once --yes --streams ta*,empty"+from, "stream taken: the target has a stream of that name")
	b.holds("taken", "own")
	b.holds("empty", "2")
	b.refuses(1, "stream show unchosen")
	b.says("mirror promote --all --source-lost --yes", "promoted 2 streams", "but without taken")
}
