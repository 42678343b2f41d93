package kafka_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestLogDirsHaveSizes(t *testing.T) {
	t.Parallel()
	n := loneNode(t)
	c := dialRaw(t, n)
	c.create("a", 2)
	c.create("b", 1)
	c.stores("a", batchOf(kmsg.Record{Value: make([]byte, 100_000)}), 0)
	describe := func(topics []kmsg.DescribeLogDirsRequestTopic) kmsg.DescribeLogDirsResponseDir {
		return askRaw[*kmsg.DescribeLogDirsResponse](c, &kmsg.DescribeLogDirsRequest{Version: 4, Topics: topics}).Dirs[0]
	}
	dir := describe(nil)
	if dir.Dir != n.Config().DataDir || dir.UsableBytes <= 0 || dir.TotalBytes < dir.UsableBytes || len(dir.Topics) != 2 {
		t.Fatalf("%+v", dir)
	}
	if a := dir.Topics[0].Partitions; a[0].Size < 100_000 || a[1].Size >= 100_000 {
		t.Errorf("%+v", a)
	}
	some := describe([]kmsg.DescribeLogDirsRequestTopic{{Topic: "a", Partitions: []int32{1, 7, -1}}, {Topic: "c", Partitions: []int32{0}}}).Topics
	if len(some) != 1 || len(some[0].Partitions) != 1 || some[0].Partitions[0].Partition != 1 {
		t.Errorf("%+v", some)
	}
	if none := describe([]kmsg.DescribeLogDirsRequestTopic{}).Topics; len(none) != 0 {
		t.Errorf("%+v", none)
	}
}
