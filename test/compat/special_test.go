package compat

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// numbered returns the values "word N" for N in [start, end).
func numbered(word string, start, end int) (all []string) {
	for i := start; i < end; i++ {
		all = append(all, fmt.Sprint(word, " ", i))
	}
	return all
}

// continues checks the next values of a consumer. flag is --as or --queue.
func (f *fixture) continues(filter, flag, name string, want []string) {
	f.t.Helper()
	got := values(f.read(filter, flag, name, "--count", strconv.Itoa(len(want))))
	f.same("the records of "+name, sorted(got), sorted(want))
}

// checkFeatures checks what only format 21 stores, and the timeline.
func (f *fixture) checkFeatures() {
	f.checkTimeline()
	f.same("the record limit", decode[stream](f, "stream", "show", "files").MaxRecordBytes, 4<<20)
	large := strings.Repeat("0123456789", 300_000)
	f.same("a large record", values(f.read("files", "--no-follow")), []string{"before", large, "after"})
	f.same("the rate limit", decode[stream](f, "stream", "show", "metered").MaxPublishRate, 500<<10)
	f.checkStandby()
}

func (f *fixture) checkTimeline() {
	type event struct{ Kind, Text string }
	want := []event{
		{"node-started", "node 1 started with version 0.3.0"},
		{"stream-created", "anonymous@127.0.0.1 created stream files: " +
			"max_record_bytes 4MiB, partitions 1, replicas 1, subjects files files.>"},
		{"stream-created", "anonymous@127.0.0.1 created stream metered: " +
			"max_age 36500d, max_publish_rate 1MiB, partitions 1, replicas 1, subjects metered metered.>"},
		{"stream-changed", "anonymous@127.0.0.1 changed stream metered: max_publish_rate from 1MiB to 500KiB"},
		{"stream-created", "anonymous@127.0.0.1 created stream ledger: " +
			"partitions 1, replicas 1, standby yes, subjects ledger ledger.>"},
		{"node-stopped", "node 1 began to shut down"},
	}
	got := decode[struct{ Events []event }](f, "events", "--since", "2027-01-09T14:46:03Z", "--until", "2027-01-09T14:46:05Z")
	f.same("events", got.Events, want)
}

// checkStandby promotes a standby stream whose source is lost.
func (f *fixture) checkStandby() {
	f.same("ledger is a standby", decode[stream](f, "stream", "show", "ledger").Standby, true)
	f.same("the records of the standby", values(f.read("ledger", "--no-follow")), numbered("entry", 0, 10))
	f.same("the exit code of a publish to the standby", f.exitCode(nil, "pub", "ledger", "too early"), 1)
	f.run("mirror", "promote", "--all", "--source-lost", "--yes")
	f.same("the offset of a new record", decode[ack](f, "pub", "ledger", "entry 10"), ack{Offset: 10})
	f.continues("ledger", "--as", "clerk", numbered("entry", 4, 11))
	f.continues("ledger", "--queue", "tellers", numbered("entry", 6, 11))
}

// checkParcels checks the stream and the consumers that 0.3.0 has added at format 20. batches is the number of
// consumer groups with the name batch-N.
func (f *fixture) checkParcels(batches int) {
	want := map[string]int{"sorter": 6, "couriers": 4} // lag by name
	for i := range batches {
		name := fmt.Sprintf("batch-%03d", i)
		want[name] = 10
		if i == 0 || i == batches-1 { // one is imported, and one is not
			want[name] = 3
		}
	}
	got := make(map[string]int)
	for name, c := range f.consumers() {
		if slices.Contains(c.Filters, "parcels") {
			got[name] = c.Lag.Records
			f.same("the import note of "+name, c.ImportNote, "")
		}
	}
	f.same("the lag of the consumers of parcels", got, want)
	f.same("parcels", values(f.read("parcels", "--no-follow")), numbered("parcel", 0, 10))
	f.continues("parcels", "--as", "sorter", numbered("parcel", 4, 10))
	f.continues("parcels", "--queue", "couriers", numbered("parcel", 6, 10))
}

// checkCargo checks a stream of which two replicas were moving to node 3.
func (f *fixture) checkCargo() {
	crates := numbered("crate", 0, 630)
	for i := range crates {
		crates[i] += " " + strings.Repeat(".", 30_000)
	}
	f.same("crates", sorted(values(f.read("cargo", "--no-follow"))), sorted(crates))
	f.same("the consumer", f.consumers()["docker"].definition(), "docker: positions [cargo]")
	f.continues("cargo", "--as", "docker", crates[600:])
}

// checkMoved waits for the end of the moves of checkCargo.
func (f *fixture) checkMoved() {
	f.await("the moves end", func() bool { return len(f.status().Moves) == 0 })
	f.awaitHealth()
	var got [][]int
	for _, p := range decode[stream](f, "stream", "show", "cargo").Partitions {
		var nodes []int
		for _, r := range p.Replicas {
			nodes = append(nodes, r.Node)
		}
		got = append(got, slices.Sorted(slices.Values(nodes)))
	}
	f.same("the nodes of the replicas", got, [][]int{{1, 3}, {2, 3}, {1, 2}})
}

// checkKafkaBucket checks a bucket in which native clients and Kafka clients have chosen different partitions for a key.
func (f *fixture) checkKafkaBucket() {
	got := make(map[string]string)
	for key := range strings.FieldsSeq(f.run("kv", "ls", "prices")) {
		got[key] = strings.TrimSpace(f.run("kv", "get", "prices", key))
	}
	f.same("values", got, map[string]string{
		"k0": "native 0", "k1": "native 1", "k2": "kafka 2", "k3": "kafka 3",
		"k5": "native again", "k7": "kafka 7", "k8": "kafka 8", "k9": "kafka 9",
	})
	f.same("the exit code for a key that a Kafka client has deleted", f.exitCode(nil, "kv", "get", "prices", "k4"), 1)

	// Both keys have a value in two partitions.
	f.run("kv", "put", "prices", "k2", "new")
	f.same("a new value", f.run("kv", "get", "prices", "k2"), "new\n")
	f.run("kv", "rm", "prices", "k7")
	f.same("the exit code for a deleted key", f.exitCode(nil, "kv", "get", "prices", "k7"), 1)
}
