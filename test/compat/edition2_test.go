package compat

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

// checkSecondEdition checks what the fixtures have from c5d472e on. A backup has no cluster settings.
func (f *fixture) checkSecondEdition() {
	f.checkQuotas()
	f.checkDelays()
	f.checkWorkQueue()
	if f.secure() {
		f.checkRevocations()
	}
	if !f.restored() {
		f.checkAutopilot()
	}
	if f.hasConsumers() {
		f.checkKafkaGroup("shipping", 0, 1, 2)
	}
}

func (f *fixture) checkQuotas() {
	limits := make(map[string]int)
	for _, q := range decode[[]struct {
		Who    string
		Limits []struct {
			Name  string
			Limit int
		}
	}](f, "quota", "ls") {
		for _, l := range q.Limits {
			limits[q.Who+" "+l.Name] = l.Limit
		}
	}
	f.same("quotas", limits, map[string]int{"shop publish_bytes": 10 << 20, "shop streams": 20})
}

func (f *fixture) checkRevocations() {
	type revocation struct{ Name string }
	f.same("revocations", decode[[]revocation](f, "cert", "revoked"), []revocation{{"shop"}})
	read := func(certs string) int { return f.exitCode(nil, "sub", "people.>", "--count", "1", "--certs", certs) }
	f.same("the exit code with a valid certificate", read("certs/shop"), 0)
	f.same("the exit code with a revoked certificate", read("certs/revoked"), 1)
}

func values(records []record) (all []string) {
	for _, r := range records {
		all = append(all, r.Value)
	}
	return all
}

func (f *fixture) checkDelays() {
	due := []string{"after a second"}
	if !f.hasConsumers() {
		due = []string{"at once", "after a second"}
	}
	f.same("jobs that are due", values(f.read("later.>", "--queue", "reminders", "--count", strconv.Itoa(len(due)))), due)
	f.same("delayed jobs", decode[struct{ Delayed int }](f, "consumer", "show", "reminders").Delayed, 2)
}

// checkWorkQueue checks a NATS work queue: 1, 2 and 4 are acked, 3 is redelivered in a century, and 6 is deleted.
func (f *fixture) checkWorkQueue() {
	f.same("tasks", values(f.read("tasks.>", "--no-follow")), []string{"task 3", "task 5", "task 7", "task 8"})
	var info struct {
		Config struct{ Retention string }
		State  struct {
			Messages int
			Last     int `json:"last_seq"`
		}
	}
	ask := f.dialNATS()
	_, data := ask("$JS.API.STREAM.INFO.tasks", "")
	f.must(json.Unmarshal([]byte(data), &info))
	f.same("the NATS work queue", []any{info.Config.Retention, info.State.Messages, info.State.Last}, []any{"workqueue", 4, 8})
	if !f.hasConsumers() {
		return
	}
	for _, want := range []string{"task 5", "task 7"} {
		_, data := ask("$JS.API.CONSUMER.MSG.NEXT.tasks.doer", `{"batch":1,"expires":30000000000}`)
		f.same("the next message of the NATS worker", data, want)
	}
	// The queue has passed the deleted task 6, and stores that a moment later. With task 4, two are then done.
	f.await("the queue has passed the deleted task", func() bool {
		return decode[consumer](f, "consumer", "show", "tasks.doer").Partitions[0].Above == 2
	})
}

func (f *fixture) checkAutopilot() {
	f.same("the autopilot mode", decode[struct{ Mode string }](f, "autopilot").Mode, "on")
	if len(f.cluster.Nodes) == 1 {
		return
	}
	var zones []string
	for _, n := range f.status().Nodes {
		zones = append(zones, n.Zone)
	}
	f.same("zones", sorted(zones), []string{"zone-1", "zone-2", "zone-3"})
}

// checkKafkaGroup checks the offsets that a group has committed in partitions of orders.
func (f *fixture) checkKafkaGroup(group string, partitions ...int32) {
	req := &kmsg.OffsetFetchRequest{Version: 1, Group: group, Topics: []kmsg.OffsetFetchRequestTopic{{Topic: "orders", Partitions: partitions}}}
	failed := func(p kmsg.OffsetFetchResponseTopicPartition) bool { return p.ErrorCode != 0 || p.Metadata == nil }
	resp := askKafka(f, req, func(r *kmsg.OffsetFetchResponse) bool {
		return len(r.Topics) == 1 && !slices.ContainsFunc(r.Topics[0].Partitions, failed)
	})
	var got, want []string
	for _, p := range resp.Topics[0].Partitions {
		got = append(got, fmt.Sprintf("%d: %d, %s", p.Partition, p.Offset, *p.Metadata))
	}
	for _, p := range partitions {
		want = append(want, fmt.Sprintf("%d: %d, note %[1]d", p, 10+p))
	}
	f.same("the offsets of the Kafka group "+group, got, want)
}

// askKafka asks the nodes in turn, until one gives a final answer. For a group, only its coordinator does.
func askKafka[R kmsg.Response](f *fixture, req kmsg.Request, final func(R) bool) R {
	ctx := harness.Context(f.t)
	tick := time.Tick(20 * time.Millisecond)
	nodes := f.running()
	for i := 0; ; i++ {
		resp := f.kafkaResponse(nodes[i%len(nodes)].Address(), req).(R)
		if final(resp) {
			return resp
		}
		<-tick
		if ctx.Err() != nil {
			f.t.Fatalf("the last answer to %T is %+v", req, resp)
		}
	}
}

func (f *fixture) kafkaResponse(address string, req kmsg.Request) kmsg.Response {
	conn := f.secured(f.dial(address))
	defer conn.Close()
	_, err := conn.Write(kmsg.NewRequestFormatter().AppendRequest(nil, req, 1))
	f.must(err)
	var header struct{ Length, Correlation int32 }
	f.must(binary.Read(conn, binary.BigEndian, &header))
	body, err := io.ReadAll(io.LimitReader(conn, int64(header.Length-4)))
	f.must(err)
	resp := req.ResponseKind()
	if resp.IsFlexible() {
		body = body[1:] // the header has no tags
	}
	f.must(resp.ReadFrom(body))
	return resp
}
