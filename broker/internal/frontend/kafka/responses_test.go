package kafka_test

import (
	"math"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestResponsesToLongStrings(t *testing.T) {
	t.Parallel()
	c, long := dialRaw(t, loneNode(t)), strings.Repeat("é", math.MaxInt16/2)
	for _, value := range []string{long, "x" + long} {
		told := c.tryCreate(topicWith("a", 1, "retention.ms="+value))
		wantCode(t, told.ErrorCode, told.ErrorMessage, kerr.InvalidConfig, "retention.ms")
		if message := *told.ErrorMessage; len(message) > math.MaxInt16 || !utf8.ValidString(message) {
			t.Errorf("the message of %d bytes is not a valid Kafka string", len(message))
		}
	}
	told := askRaw[*kmsg.ProduceResponse](c, produceRequest(long, sealed(batchOf(valued("x")...)))).Topics[0]
	if wantCode(t, told.Partitions[0].ErrorCode, nil, kerr.InvalidTopicException, ""); told.Topic != long {
		t.Errorf("the response has %d of the %d bytes of the topic's name", len(told.Topic), len(long))
	}
}

// A client may still have a session of the Kafka broker that had this address.
func TestFullFetchIgnoresItsSession(t *testing.T) {
	t.Parallel()
	c := dialRaw(t, loneNode(t))
	c.create("a", 1)
	for epoch, want := range map[int32]*kerr.Error{-1: nil, 0: nil, 1: kerr.FetchSessionIDNotFound} {
		req := fetchRequest("a", 0)
		req.SessionID, req.SessionEpoch = 7, epoch
		wantCode(t, askRaw[*kmsg.FetchResponse](c, req).ErrorCode, nil, want, "")
	}
}

func TestAbortedTransactionsByIsolationLevel(t *testing.T) {
	t.Parallel()
	c := dialRaw(t, loneNode(t))
	c.create("a", 1)
	for level, null := range []bool{true, false} {
		req := fetchRequest("a", 0)
		req.IsolationLevel = int8(level)
		if got := askRaw[*kmsg.FetchResponse](c, req).Topics[0].Partitions[0].AbortedTransactions; (got == nil) != null {
			t.Errorf("isolation level %d: %#v", level, got)
		}
	}
}

func TestBrokerIDIsANumber(t *testing.T) {
	t.Parallel()
	c := dialRaw(t, loneNode(t))
	for id, want := range map[string]*kerr.Error{"": nil, "1": nil, "one": kerr.InvalidRequest} {
		asked := []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: id}}
		told := askRaw[*kmsg.DescribeConfigsResponse](c, &kmsg.DescribeConfigsRequest{Resources: asked}).Resources[0]
		wantCode(t, told.ErrorCode, told.ErrorMessage, want, "")
	}
}
