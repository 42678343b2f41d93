package compat

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// checkNumbers checks the data of a single node of 9d583a4.
func (f *fixture) checkNumbers(count int) {
	f.same("numbers", strings.Fields(f.run("sub", "numbers", "--from", "first", "--no-follow")), countTo(count))
	var streams []string
	for _, s := range f.streams() {
		streams = append(streams, s.Name)
	}
	f.same("streams", streams, []string{"events", "numbers", "orders"})
	f.same("the offset of a new record", decode[ack](f, "pub", "numbers", "next"), ack{Offset: count})
}

// countTo returns the numbers from 1 to last.
func countTo(last int) (all []string) {
	for i := range last {
		all = append(all, strconv.Itoa(i+1))
	}
	return all
}

// checkUsual checks the data that each release with clusters has written, and continues all that was under way.
func (f *fixture) checkUsual() {
	if f.restored() {
		f.same("backups", len(decode[[]any](f, "backup", "ls", "backups")), 2)
		f.run("backup", "verify", "backups")
		f.run("backup", "restore", "backups", "--access")
	}
	f.checkRecords()
	f.checkStore()
	f.checkRules()
	if f.hasConsumers() {
		f.checkDefinitions()
		f.checkConsumers()
	}
	if f.survivor {
		return // the other checks name offsets, or need all nodes
	}
	if f.hasConsumers() {
		f.checkNATS()
	}
	if !f.restored() {
		f.same("an id that was used before", decode[ack](f, "pub", "payments.new", "payment 1", "--id", "payment-1"), ack{1, true})
		f.same("a new id", decode[ack](f, "pub", "payments.new", "payment 3", "--id", "payment-3"), ack{3, false})
	}
	if f.want.Edition >= 2 {
		f.checkSecondEdition()
	}
	if f.want.Edition >= 3 {
		f.checkThirdEdition()
	}
}

// hasConsumers is false for the backups of 0.1.0.
func (f *fixture) hasConsumers() bool { return !f.restored() || f.want.Edition >= 3 }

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

// stream is a stream as `stream ls` and `stream show` print it.
type stream struct {
	Name           string
	MaxRecordBytes int `json:"max_record_bytes"`
	MaxPublishRate int `json:"max_publish_rate"`
	Standby        bool
	Partitions     []struct {
		Number   int
		Replicas []struct{ Node int }
	}
}

func (f *fixture) streams() []stream { return decode[[]stream](f, "stream", "ls") }

func (f *fixture) checkRecords() {
	partitions := make(map[string]int)
	for _, s := range f.streams() {
		partitions[s.Name] = len(s.Partitions)
	}
	for name, n := range map[string]int{"orders": 3, "people": 1, "sessions": 1, "payments": 1, "jobs": 1, "dead": 1, "users": 1, "old": 1, "events": 1} {
		f.same("partitions of "+name, partitions[name], n)
	}
	// KV buckets are read by key, and other checks read the other streams.
	others := func(r record) bool {
		return slices.Contains([]string{"users", "KV_settings", "later", "tasks", "shop", "refunds", "tail", "parcels"}, r.Stream)
	}
	f.same("records", slices.DeleteFunc(f.read(">", "--no-follow"), others), f.want.Records)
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

func (f *fixture) checkRules() {
	f.same("rules", decode[[]rule](f, "acl", "ls"), f.want.Rules)
	if float64(time.Now().Unix()) >= f.want.TokensEnd {
		return // there are no tokens, or their ten years are over
	}
	read := func(token, filter string) int {
		return f.exitCode([]string{"TIDEWIRE_CERTS=", "TIDEWIRE_TOKEN=" + token}, "sub", filter, "--count", "1")
	}
	f.same("the exit code with the right of a role", read(f.want.Token, "people.>"), 0)
	f.same("the exit code without a right", read(f.want.Token, "jobs.>"), 1)
	f.same("the exit code with a revoked token", read(f.want.RevokedToken, "people.>"), 1)
}

func (f *fixture) checkConsumers() {
	unread := slices.DeleteFunc(slices.Clone(f.want.Records), func(r record) bool {
		return r.Stream != "orders" || slices.Contains(f.want.Billing, [3]any{r.Stream, float64(r.Partition), float64(r.Offset)})
	})
	f.same("the records of the consumer", f.read("orders.>", "--as", "billing", "--count", strconv.Itoa(len(unread))), unread)
	unfinished := slices.DeleteFunc(slices.Clone(f.want.Records), func(r record) bool { return r.Stream != "jobs" || r.Offset < 8 && r.Offset != 6 })
	f.same("the records of the queue", f.read("jobs.>", "--queue", "workers", "--count", strconv.Itoa(len(unfinished))), unfinished)
}

// consumer is a consumer as `consumer ls` and `consumer show` print it.
type consumer struct {
	Name, Kind    string
	Filters       []string
	Lag           struct{ Records int }
	Paused        bool
	MaxDeliveries int    `json:"max_deliveries"`
	DeadLetter    string `json:"dead_letter"`
	ImportNote    string `json:"import_note"`
	Partitions    []struct {
		Above int `json:"finished_above"`
	}
}

// consumers returns all consumers by name.
func (f *fixture) consumers() map[string]consumer {
	var listed []consumer
	f.await("all partitions report their consumers", func() bool { // a partition answers only after its import
		out, code := f.try(nil, "consumer", "ls", "--json")
		return code == 0 && json.Unmarshal([]byte(out), &listed) == nil
	})
	all := make(map[string]consumer)
	for _, c := range listed {
		all[c.Name] = c
	}
	return all
}

// checkDefinitions checks the names and the settings of all consumers, before a member can declare them again.
func (f *fixture) checkDefinitions() {
	want := []string{
		"billing: positions [orders.>]",
		"events.reader: queue [events.>], 33 deliveries",
		"workers: queue [jobs.>], 50 deliveries, dead letters to dead.jobs",
	}
	if f.want.Edition >= 2 {
		want = append(want, "reminders: queue [later.>]", "shipping: positions [orders orders.>]", "tasks.doer: queue [tasks.>]")
	}
	if f.want.Edition >= 3 {
		want = append(want,
			"audit: positions [refunds.> shop.new]",
			"napping: queue [refunds.>], paused",
			"newcomer: positions [shop.>]",
			"resting: positions [shop.>], paused",
			"team_packing_4f865b487553a68f: positions [orders orders.>]",
		)
	}
	var got []string
	for _, c := range f.consumers() {
		if !slices.Contains(c.Filters, "parcels") { // checkParcels has those
			got = append(got, c.definition())
		}
	}
	f.same("consumers", sorted(got), sorted(want))
}

func (c consumer) definition() string {
	text := fmt.Sprintf("%s: %s %v", c.Name, c.Kind, sorted(c.Filters))
	if c.MaxDeliveries > 0 {
		text += fmt.Sprintf(", %d deliveries", c.MaxDeliveries)
	}
	if c.DeadLetter != "" {
		text += ", dead letters to " + c.DeadLetter
	}
	if c.Paused {
		text += ", paused"
	}
	if c.ImportNote != "" {
		text += ", " + c.ImportNote
	}
	return text
}

// checkErased looks for the erased records in the files of a node.
func (f *fixture) checkErased(dir string) {
	f.eachFile(dir, func(path string, contents []byte) {
		if bytes.Contains(contents, []byte("must-be-erased")) {
			f.t.Errorf("%s has erased records", path)
		}
	})
}
