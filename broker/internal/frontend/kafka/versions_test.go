package kafka_test

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
)

// The node gets each version of each request that franz-go lists for Kafka 2.8. The file says what it does with them.
func TestEveryRequestOfKafka28(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("testdata/kafka-2.8.txt")
	if err != nil {
		t.Fatal(err)
	}
	listed := slices.DeleteFunc(slices.Collect(strings.Lines(string(text))), func(line string) bool { return line[0] == '#' })
	n := loneNode(t)
	offered := askRaw[*kmsg.ApiVersionsResponse](dialRaw(t, n), &kmsg.ApiVersionsRequest{}).ApiKeys
	var found []string
	kversion.V2_8_0().EachMaxKeyVersion(func(key, newest int16) {
		for version := range newest + 1 {
			req := kmsg.RequestForKey(key)
			req.SetVersion(version)
			outcome := outcomeOf(t, n, req, slices.ContainsFunc(offered, func(o kmsg.ApiVersionsResponseApiKey) bool {
				return o.ApiKey == key && o.MinVersion <= version && version <= o.MaxVersion
			}))
			found = append(found, fmt.Sprintf("%2d %-28s 0-%-2d %s\n", key, kmsg.NameForKey(key), newest, outcome))
		}
	})
	slices.Sort(found)
	if found = slices.Compact(found); !slices.Equal(found, listed) {
		t.Errorf("the node does not match the list:\n%s", strings.Join(found, ""))
	}
}

// outcomeOf checks that an offered request gets a response. Any other must fail, with a reason for the operator.
func outcomeOf(t *testing.T, n *node.Node, req kmsg.Request, offered bool) string {
	c := dialRaw(t, n)
	defer c.Close()
	if produce, is := req.(*kmsg.ProduceRequest); is {
		produce.Acks = 1
	}
	if offered {
		askRaw[kmsg.Response](c, req)
		return "served"
	}
	frame := encodeRequest(req)
	if req.Key() == kmsg.ControlledShutdown.Int16() && req.GetVersion() == 0 { // kmsg ends this one after its short header
		frame = req.AppendTo(frame)
		frame[3] = byte(len(frame) - 4)
	}
	_, _ = c.Write(frame)
	c.ended()
	for _, f := range n.Failures.Recent() {
		if _, reason, has := strings.Cut(f.Words, fmt.Sprintf("%s (%d). ", kmsg.NameForKey(req.Key()), req.Key())); has {
			return "refused: " + reason
		}
	}
	return "refused without a reason"
}

func TestOffsetsInEveryVersion(t *testing.T) {
	t.Parallel()
	c := dialRaw(t, loneNode(t))
	c.create("a", 1)
	for version := range int16(9) {
		offset := int64(version) + 1
		commit := &kmsg.OffsetCommitRequest{Version: version, Group: "g", Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
			{Topic: "a", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: offset, Timestamp: -1}}}}}
		nodetest.Eventually(t, "the node takes the commit", func() bool {
			return askRaw[*kmsg.OffsetCommitResponse](c, commit).Topics[0].Partitions[0].ErrorCode == 0
		})
		fetch := &kmsg.OffsetFetchRequest{Version: min(version, 7), Group: "g",
			Topics: []kmsg.OffsetFetchRequestTopic{{Topic: "a", Partitions: []int32{0}}}}
		if got := askRaw[*kmsg.OffsetFetchResponse](c, fetch).Topics[0].Partitions[0].Offset; got != offset {
			t.Errorf("version %d: offset %d, want %d", version, got, offset)
		}
	}
}

func TestListsOfOffsets(t *testing.T) {
	t.Parallel()
	c := dialRaw(t, loneNode(t))
	c.create("a", 1)
	c.stores("a", batchOf(kmsg.Record{}, kmsg.Record{TimestampDelta64: 10}), 0)
	for _, row := range []struct {
		ms   int64
		most int32
		want string
	}{{-1, 1, "[2]"}, {-1, 9, "[2 0]"}, {-2, 9, "[0]"}, {1005, 1, "[1]"}, {2000, 1, "[2]"}, {-1, -1, "[]"}} {
		req := &kmsg.ListOffsetsRequest{Topics: []kmsg.ListOffsetsRequestTopic{
			{Topic: "a", Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: row.ms, MaxNumOffsets: row.most}}}}}
		if got := askRaw[*kmsg.ListOffsetsResponse](c, req).Topics[0].Partitions[0].OldStyleOffsets; fmt.Sprint(got) != row.want {
			t.Errorf("%+v: %v", row, got)
		}
	}
}

func TestDeleteTopicByID(t *testing.T) {
	t.Parallel()
	c := dialRaw(t, loneNode(t))
	create := func() [16]byte {
		req := &kmsg.CreateTopicsRequest{Version: 7, Topics: []kmsg.CreateTopicsRequestTopic{topicWith("a", 1)}}
		return askRaw[*kmsg.CreateTopicsResponse](c, req).Topics[0].TopicID
	}
	remove := func(name *string, id [16]byte, want *kerr.Error) {
		t.Helper()
		req := &kmsg.DeleteTopicsRequest{Version: 6, Topics: []kmsg.DeleteTopicsRequestTopic{{Topic: name, TopicID: id}}}
		told := askRaw[*kmsg.DeleteTopicsResponse](c, req).Topics[0]
		wantCode(t, told.ErrorCode, told.ErrorMessage, want, "")
	}
	first := create()
	remove(nil, first, nil)
	remove(new("a"), create(), kerr.InvalidRequest)
	remove(nil, first, kerr.UnknownTopicID)
	remove(new("a"), [16]byte{}, nil)
	if left := c.metadata().Topics; len(left) > 0 {
		t.Errorf("%+v", left)
	}
}

func TestDescribeCluster(t *testing.T) {
	t.Parallel()
	c := dialRaw(t, loneNode(t))
	got, want := askRaw[*kmsg.DescribeClusterResponse](c, &kmsg.DescribeClusterRequest{}), c.metadata()
	if got.ClusterID != *want.ClusterID || got.ControllerID != want.ControllerID || got.Brokers[0].Port != want.Brokers[0].Port {
		t.Errorf("%+v, want %+v", got, want)
	}
}
