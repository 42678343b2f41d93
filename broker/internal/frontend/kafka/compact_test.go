package kafka_test

import (
	"fmt"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestPolicyOfExistingTopic(t *testing.T) {
	t.Parallel()
	n := loneNode(t)
	c := dialRaw(t, n)
	for _, policy := range []string{"compact", "compact,delete"} {
		topic := fmt.Sprint("t", len(policy))
		c.create(topic, 1, "retention.ms=60000")
		c.stores(topic, batchOf(keyed("a", "1"), keyed("", "2")), 0)
		c.setConfig(topic, "cleanup.policy", policy)
		c.describes(kmsg.ConfigResourceTypeTopic, topic, "cleanup.policy="+policy, "retention.ms=60000")
		if st := n.Catalog.State().Stream(topic); st.KeepLatest != 1 || (st.Retention.MaxAge == 0) != (policy == "compact") {
			t.Errorf("%s: %+v", policy, st)
		}
		c.refuses(topic, batchOf(valued("x")...), kerr.InvalidRecord, "needs a key")
		told := c.trySetConfig(topic, "cleanup.policy", "delete")
		wantCode(t, told.ErrorCode, told.ErrorMessage, kerr.InvalidConfig, "cannot be turned off")
	}
	c.create("log", 1)
	c.stores("log", batchOf(valued("x")...), 0)
	told := c.trySetConfig("log", "cleanup.policy", "compact")
	wantCode(t, told.ErrorCode, told.ErrorMessage, kerr.InvalidConfig, "offset 0 of partition 0 has no key")
}

// Each record without a key comes a little later in the change.
func TestKeylessRecordRacesWithCompaction(t *testing.T) {
	t.Parallel()
	n := loneNode(t)
	admin, producer := dialRaw(t, n), dialRaw(t, n)
	for delay := range 8 {
		topic := fmt.Sprint("t", delay)
		admin.create(topic, 1)
		var changed int16
		var changing sync.WaitGroup
		changing.Go(func() { changed = admin.trySetConfig(topic, "cleanup.policy", "compact").ErrorCode })
		for i := range delay {
			producer.stores(topic, batchOf(keyed("a", "1")), int64(i))
		}
		stored := producer.produce(topic, batchOf(valued("x")...)).ErrorCode
		if changing.Wait(); (stored == 0) == (changed == 0) {
			t.Fatalf("after %d records: the record gets %v, and the change %v", delay, kerr.ErrorForCode(stored), kerr.ErrorForCode(changed))
		}
	}
}
