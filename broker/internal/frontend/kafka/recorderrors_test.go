package kafka_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestRefusalNamesTheRecordsWithNewKeys(t *testing.T) {
	n := loneNode(t)
	c := dialRaw(t, n)
	c.create("users", 1, "cleanup.policy=compact")
	keyed := func(keys string) *kmsg.RecordBatch {
		var records []kmsg.Record
		for _, key := range []byte(keys) {
			records = append(records, kmsg.Record{Key: []byte{key}, Value: []byte("v")})
		}
		return batchOf(records...)
	}
	c.stores("users", keyed("ab"), 0)
	n.Memory.Keys.Add(n.Memory.Keys.Limit())
	for keys, want := range map[string][]int32{"aXbababaYb": {1, 8}, "XY": nil} {
		told := c.produce("users", keyed(keys))
		wantCode(t, told.ErrorCode, told.ErrorMessage, kerr.PolicyViolation, "takes no new keys")
		var named []int32
		for _, r := range told.ErrorRecords {
			if strings.Contains(*r.ErrorMessage, "takes no new keys") {
				named = append(named, r.RelativeOffset)
			}
		}
		if !slices.Equal(named, want) {
			t.Errorf("the refusal of %s names the records %v, want %v", keys, named, want)
		}
	}
	c.stores("users", keyed("ab"), 2)
}
