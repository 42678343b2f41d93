package raft

import (
	"fmt"
	"testing"
)

func TestOnePartitionLeavesRoomInTheBudget(t *testing.T) {
	n := newNode(t)
	n.open()
	budget := NewBudget(1 << 20)
	p := n.partition(func(c *PartitionConfig) { c.Budget = budget }).lead()
	held, release := n.fs.holdSync()
	batches := 0
	for p.Publish(&Pending{Client: fmt.Sprint("client ", batches), Count: 1}, batch(0, 0, 1<<10)) == nil {
		batches++
	}
	if free := budget.Limit() - budget.Used(); free < 10<<10 || free > 13<<10 {
		t.Errorf("the partition leaves %d bytes, want about a hundredth", free)
	}
	<-held
	release()
	p.take(batches)
	p.Close()
}
