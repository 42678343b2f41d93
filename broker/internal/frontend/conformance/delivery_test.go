//go:build sim || faults

package conformance_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// All records are in the first of three partitions.
func readsBesideEmpty(c *cell) {
	c.spec.Partitions = 3
	for i := range c.records {
		m := &c.records[i]
		for n := 0; i != targetOffset && wire.PartitionOf(m.Subject, m.Key, c.spec.Partitions) != 0; n++ {
			m.Subject = fmt.Sprint(c.name, ".", n)
		}
	}
	c.build()
	if c.door == natsDoor {
		if err := c.refused(); !strings.Contains(err.Error(), "has 3 partitions") {
			c.t.Errorf("the refusal does not name the partitions: %v", err)
		}
		return
	}
	c.finds(first, target, last)
	if c.op == get {
		c.partition, c.offset = 1, 0
		c.finds()
	}
}

var delayOfAnHour = []client.Header{{Name: wire.DelayHeader, Value: []byte("3600000")}}

// The target is due in an hour, and the last record during the test.
func onlyQueuesWait(c *cell) {
	c.records[targetOffset].Headers, c.records[targetOffset+1].Delay = delayOfAnHour, 300*time.Millisecond
	c.build()
	if strings.HasSuffix(strings.ToLower(c.door.describe().ways[c.way].name), "queue") {
		c.finds(first, last)
	} else {
		c.finds(first, target, last)
	}
}

func storesDelay(c *cell) {
	c.record.Value, c.record.Headers, c.records = []byte(target), delayOfAnHour, c.records[:targetOffset]
	c.build()
	c.succeeds()
	c.publishLast()
	for queue, want := range map[string][]string{"": {first, target, last}, c.joins(): {first, last}} {
		got, err := c.admin.follow(c, &logv1.ConsumeStreamRequest{Filter: c.filter(), Queue: queue, Start: FromFirst()})
		if err != nil || !slices.Equal(firstTimes(got), want) {
			c.t.Errorf("a reader with the queue %q gets %q, %v; want %q", queue, got, err, want)
		}
	}
}

func refusesLongDelay(c *cell) {
	late := c.record
	c.spec.Retention.MaxAge, late.Headers = time.Hour, delayOfAnHour
	c.publishesBeside(late, func(err error) bool {
		return err != nil && strings.Contains(err.Error(), "before it is due") && c.isFinal(err)
	})
}

// isFinal reports whether a refusal tells the client, in the terms of its protocol, not to try again.
func (c *cell) isFinal(err error) bool {
	switch c.door {
	case nativeDoor:
		return errors.Is(err, client.ErrLimit) && c.ctx.Err() == nil
	case framesDoor:
		e, ok := errors.AsType[*wire.Error](err)
		return ok && e.Bits&wire.ErrorRetriable == 0
	case grpcDoor:
		return status.Code(err) == codes.InvalidArgument
	case kafkaDoor:
		return !kerr.IsRetriable(err)
	case natsDoor:
		return strings.HasSuffix(err.Error(), "(status 400)")
	}
	return strings.HasPrefix(err.Error(), "400 ")
}
