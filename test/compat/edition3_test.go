package compat

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// checkThirdEdition checks what the fixtures have from d28cc50 on. A backup has no members of Kafka groups.
func (f *fixture) checkThirdEdition() {
	f.same("the records in the write-ahead log", sorted(values(f.read("tail", "--no-follow"))), sorted(f.want.Tail))
	f.checkPausesAndStarts()
	f.checkKafkaTopic()
	f.checkKafkaGroup("team:packing", 1)
	if !f.restored() {
		f.checkKafkaMember()
	}
}

func sorted(s []string) []string { return slices.Sorted(slices.Values(s)) }

func (f *fixture) checkPausesAndStarts() {
	type pause struct {
		Paused bool
		Until  string `json:"paused_until"`
	}
	for name, until := range map[string]string{"resting": "", "napping": f.want.PauseEnds} {
		f.same("the pause of "+name, decode[pause](f, "consumer", "show", name), pause{true, until})
		f.run("consumer", "resume", name)
	}
	continues := func(with []string, filter string, flags ...string) {
		got := f.read(filter, append(flags, "--count", strconv.Itoa(len(with)))...)
		f.same(fmt.Sprint("the records for ", flags), sorted(values(got)), with)
	}
	var after []string
	for i := range 8 {
		after = append(after, fmt.Sprint("after ", i))
	}
	continues([]string{"after 0", "after 2", "after 4", "after 6", "refund 1"}, "shop.new", "refunds.>", "--as", "audit")
	continues(after, "shop.>", "--as", "newcomer")
	continues(after, "shop.>", "--as", "resting")
	continues([]string{"refund 1"}, "refunds.>", "--queue", "napping")
}

func (f *fixture) checkKafkaTopic() {
	topic := askKafka(f, &kmsg.MetadataRequest{Version: 10, Topics: []kmsg.MetadataRequestTopic{{Topic: new("prices")}}},
		func(r *kmsg.MetadataResponse) bool { return r.Topics[0].ErrorCode == 0 }).Topics[0]
	f.same("the id of the topic", hex.EncodeToString(topic.TopicID[:]), f.want.TopicID)

	configs := map[string]string{"cleanup.policy": "compact", "min.compaction.lag.ms": "3600000", "delete.retention.ms": "604800000",
		"message.timestamp.type": "LogAppendTime", "segment.ms": "600000"}
	req := &kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "prices"}}}
	got := make(map[string]string)
	for _, c := range askKafka(f, req, func(r *kmsg.DescribeConfigsResponse) bool { return r.Resources[0].ErrorCode == 0 }).Resources[0].Configs {
		if configs[c.Name] != "" {
			got[c.Name] = *c.Value
		}
	}
	f.same("topic configs", got, configs)
}

// checkKafkaMember checks that a member continues in its generation.
func (f *fixture) checkKafkaMember() {
	member, err := hex.DecodeString(f.want.Member)
	f.must(err)
	req := &kmsg.SyncGroupRequest{Group: "team:packing", Generation: int32(binary.BigEndian.Uint32(member)), MemberID: string(member[6:])}
	var got kmsg.ConsumerMemberAssignment
	f.must(got.ReadFrom(askKafka(f, req, func(r *kmsg.SyncGroupResponse) bool { return r.ErrorCode == 0 }).MemberAssignment))
	f.same("the assignment", got.Topics, []kmsg.ConsumerMemberAssignmentTopic{{Topic: "orders", Partitions: []int32{0, 1, 2}}})
}

// checkLosses checks the survivor of `cluster recover`, which has an open loss and a dismissed one.
func (f *fixture) checkLosses() {
	const resume = 10_000_000_000_000
	type loss struct {
		Start     int `json:"start_offset"`
		End       int `json:"end_offset"`
		Cause     string
		Dismissed bool
	}
	for name, exit := range map[string]int{"open": 1, "dismissed": 0} {
		f.same("losses", decode[struct{ Losses []loss }](f, "partition", "losses", name).Losses, []loss{{1, resume, "cluster-recovery", exit == 0}})
		f.same("the exit code of a reader of "+name, f.exitCode(nil, "sub", name, "--no-follow"), exit)
		f.same("the offset of a new record", decode[ack](f, "pub", name, "new"), ack{Offset: resume + 1})
	}
	f.same("records", values(f.read("dismissed", "--no-follow")), []string{"before", "after", "new"})
}
