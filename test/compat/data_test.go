package compat

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/testing/harness"
)

// TestFirstFormats opens the data of a single node of 9d583a4.
func TestFirstFormats(t *testing.T) {
	t.Parallel()
	for name, numbers := range map[string]int{"clean": 5000, "killed": 6000} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := unpack(t, "9d583a4-"+name)
			f.start([]string{"d"})
			var want []string
			for i := range numbers {
				want = append(want, strconv.Itoa(i+1))
			}
			f.same("numbers", strings.Fields(f.run("sub", "numbers", "--from", "first", "--no-follow")), want)
			var streams []string
			for _, s := range decode[[]struct{ Name string }](f, "stream", "ls") {
				streams = append(streams, s.Name)
			}
			f.same("streams", streams, []string{"events", "numbers", "orders"})
			f.same("the offset of a new record", decode[ack](f, "pub", "numbers", "next"), ack{Offset: numbers})
		})
	}
}

// TestClusterFormats opens the data and the backups of each release, and continues everything that was under way.
func TestClusterFormats(t *testing.T) {
	t.Parallel()
	for _, release := range releases {
		for _, name := range []string{"one-stopped", "one-killed", "three-stopped", "three-killed", "secure", "backup"} {
			t.Run(release+"-"+name, func(t *testing.T) {
				t.Parallel()
				unpack(t, release+"-"+name).checkCluster(name)
			})
		}
	}
}

// checkCluster starts nodes on a fixture of the named kind, and checks all that it holds.
func (f *fixture) checkCluster(name string) {
	var want expected
	text, err := os.ReadFile(filepath.Join(f.dir, "expected.json"))
	f.must(err)
	f.must(json.Unmarshal(text, &want))

	dirs, flags := []string{"node1"}, []string{"--tiering-store", filepath.Join(f.dir, "store"), "--storage-segment-bytes", "2MiB", "--storage-pool-bytes", "1MiB"}
	if strings.HasPrefix(name, "three") {
		dirs = append(dirs, "node2", "node3")
	}
	if name == "secure" {
		flags, f.env = append(flags, "--certs", filepath.Join(f.dir, "certs/node")), append(f.env, "TIDEWIRE_CERTS=certs/admin")
	}
	f.secure, f.edition = name == "secure", want.Edition
	f.start(dirs, flags...)
	if name == "backup" {
		f.same("backups", len(decode[[]any](f, "backup", "ls", "backups")), 2)
		f.run("backup", "verify", "backups")
		f.run("backup", "restore", "backups", "--access")
	}
	f.checkRecords(want)
	f.checkStore()
	f.checkRules(want)
	upgradesFirst := strings.HasSuffix(name, "killed") // so consumers continue both before and after their import
	if upgradesFirst {
		f.checkFormat(false)
	}
	hasConsumers := name != "backup" || f.edition >= 3
	if hasConsumers {
		f.checkConsumers(want)
		f.checkNATS()
	}
	if name != "backup" {
		f.same("an id that was used before", decode[ack](f, "pub", "payments.new", "payment 1", "--id", "payment-1"), ack{1, true})
		f.same("a new id", decode[ack](f, "pub", "payments.new", "payment 3", "--id", "payment-3"), ack{3, false})
	}
	if f.edition >= 2 {
		f.checkSecondEdition(name == "backup", hasConsumers)
	}
	if f.edition >= 3 {
		f.checkThirdEdition(want, name == "backup")
	}
	if !upgradesFirst {
		f.checkFormat(name == "backup")
	}
	for i, s := range f.cluster.Nodes {
		s.Stop()
		f.checkErased(dirs[i])
	}
}

// expected is expected.json: the data as the build that wrote them read them.
type expected struct {
	Edition      int // 2 if the fixture has the data of checkSecondEdition, 3 with those of checkThirdEdition
	Records      []record
	Billing      [][3]any `json:"billing has read"` // stream, partition, offset
	Rules        []rule
	Token        string
	RevokedToken string  `json:"revoked token"`
	TokensEnd    float64 `json:"tokens end"` // seconds since 1970

	Tail      []string // the values that only the write-ahead log has
	PauseEnds string   `json:"pause ends"`
	TopicID   string   `json:"topic id"` // hexadecimal
	Member    string   // generation and id of a Kafka member, as on the wire; hexadecimal
}

type record struct {
	Stream                    string
	Partition, Offset         int
	Subject, Time, Key, Value string
	Headers                   []struct{ Name, Value string }
}

type rule struct {
	Effect, Who, Subject, Role string
	Rights                     []string
}

type ack struct {
	Offset    int
	Duplicate bool
}

// read runs tidewire sub, and sorts the records by their places.
func (f *fixture) read(filter string, flags ...string) (records []record) {
	f.t.Helper()
	for line := range strings.Lines(f.run(append([]string{"sub", filter, "--json", "--quiet"}, flags...)...)) {
		var r record
		f.must(json.Unmarshal([]byte(line), &r))
		records = append(records, r)
	}
	slices.SortFunc(records, func(a, b record) int {
		return cmp.Or(cmp.Compare(a.Stream, b.Stream), a.Partition-b.Partition, a.Offset-b.Offset)
	})
	return records
}

func (f *fixture) checkRecords(want expected) {
	partitions := make(map[string]int)
	for _, s := range decode[[]struct {
		Name       string
		Partitions []any
	}](f, "stream", "ls") {
		partitions[s.Name] = len(s.Partitions)
	}
	for name, n := range map[string]int{"orders": 3, "people": 1, "sessions": 1, "payments": 1, "jobs": 1, "dead": 1, "users": 1, "old": 1, "events": 1} {
		f.same("partitions of "+name, partitions[name], n)
	}
	// KV buckets are read by key, and the checks of later editions read the other streams.
	others := func(r record) bool {
		return slices.Contains([]string{"users", "KV_settings", "later", "tasks", "shop", "refunds", "tail"}, r.Stream)
	}
	f.same("records", slices.DeleteFunc(f.read(">", "--no-follow"), others), want.Records)
}

func (f *fixture) checkStore() {
	f.same("keys", slices.Sorted(strings.FieldsSeq(f.run("kv", "ls", "users"))), strings.Fields("early k0 k1 k2 k4 k5 k6 k7 k8 k9"))
	f.same("a value in a compacted segment", f.run("kv", "get", "users", "early"), "written once\n")
	f.same("a key that came back", f.run("kv", "get", "users", "k4"), "back again\n")
	f.same("the exit code for a deleted key", f.exitCode(nil, "kv", "get", "users", "deleted-early"), 1)
	var history []string
	for _, e := range decode[[]struct {
		Revision int
		Value    string
	}](f, "kv", "history", "users", "k7") {
		history = append(history, fmt.Sprintf("%d: %.10s", e.Revision, e.Value))
	}
	f.same("history", history, []string{"2490: value 2487", "2500: value 2497"})
}

func (f *fixture) checkRules(want expected) {
	f.same("rules", decode[[]rule](f, "acl", "ls"), want.Rules)
	if float64(time.Now().Unix()) >= want.TokensEnd {
		return // there are no tokens, or their ten years are over
	}
	read := func(token, filter string) int {
		return f.exitCode([]string{"TIDEWIRE_CERTS=", "TIDEWIRE_TOKEN=" + token}, "sub", filter, "--count", "1")
	}
	f.same("the exit code with the right of a role", read(want.Token, "people.>"), 0)
	f.same("the exit code without a right", read(want.Token, "jobs.>"), 1)
	f.same("the exit code with a revoked token", read(want.RevokedToken, "people.>"), 1)
}

func (f *fixture) checkConsumers(want expected) {
	unread := slices.DeleteFunc(slices.Clone(want.Records), func(r record) bool {
		return r.Stream != "orders" || slices.Contains(want.Billing, [3]any{r.Stream, float64(r.Partition), float64(r.Offset)})
	})
	f.same("the records of the consumer", f.read("orders.>", "--as", "billing", "--count", strconv.Itoa(len(unread))), unread)
	unfinished := slices.DeleteFunc(slices.Clone(want.Records), func(r record) bool { return r.Stream != "jobs" || r.Offset < 8 && r.Offset != 6 })
	f.same("the records of the queue", f.read("jobs.>", "--queue", "workers", "--count", strconv.Itoa(len(unfinished))), unfinished)
}

// checkFormat checks that only a new node, which has restored a backup, has ended the rollback, and that the upgrade
// changes no consumer.
func (f *fixture) checkFormat(isNew bool) {
	before := f.consumers()
	got := decode[struct {
		Previous int `json:"previous_format"`
	}](f, "cluster", "upgrade", "--yes")
	f.same("the use of format 21 before the command", got.Previous >= catalog.FormatUpgrade, isNew)
	f.same("the consumers after the upgrade", f.consumers(), before)
}

// storedConsumer is what a cluster stores of a consumer.
type storedConsumer struct {
	Name, Kind    string
	Filters       []string
	Paused        bool
	PausedUntil   string  `json:"paused_until"`
	AckWait       float64 `json:"ack_wait_s"`
	MaxDeliveries int     `json:"max_deliveries"`
	DeadLetter    string  `json:"dead_letter"`
	Expire        float64 `json:"expire_s"`
	ImportNote    string  `json:"import_note"`
	Unknown       int     `json:"unknown_partitions"`
	Partitions    []struct {
		Stream              string
		Partition, Position int
		Above               int `json:"finished_above"`
	}
}

func (f *fixture) consumers() map[string]storedConsumer {
	for ctx := harness.Context(f.t); f.exitCode(nil, "consumer", "ls") != 0; { // a partition answers only after its import
		f.must(ctx.Err())
	}
	all := make(map[string]storedConsumer)
	for _, c := range decode[[]storedConsumer](f, "consumer", "ls") {
		all[c.Name] = decode[storedConsumer](f, "consumer", "show", c.Name)
	}
	return all
}

// checkErased looks for the erased records in the files of a node.
func (f *fixture) checkErased(dir string) {
	f.must(filepath.WalkDir(filepath.Join(f.dir, dir), func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		contents, err := os.ReadFile(path)
		if bytes.Contains(contents, []byte("must-be-erased")) {
			f.t.Errorf("%s has erased records", path)
		}
		return err
	}))
}
