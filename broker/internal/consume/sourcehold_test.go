package consume

import (
	"fmt"
	"testing"
	"time"

	"github.com/tidewire/tidewire/raft"
)

func TestHoldsAreBounded(t *testing.T) {
	var holds sourceHolds
	now := time.Unix(1000, 0)
	begin := func(id string) { holds.change(SourceHold{ID: id, Streams: []uint64{3, 5}}, now) }
	end := func(id string) bool { return holds.change(SourceHold{ID: id, End: true}, now) }
	held := 0
	keeps := func(stream uint64, pins int) bool {
		return holds.keeps(stream, []raft.Input{{Unfinished: pins}}, &held, now)
	}

	begin("a")
	begin("b")
	if !keeps(5, 1) || keeps(4, maxHeldPins) || !end("a") || !keeps(3, 1) || !end("b") || keeps(3, 1) {
		t.Error("a stream is not held exactly until its last hold ends")
	}
	begin("killed")
	now = now.Add(maxHoldTime)
	if keeps(3, 1) || end("killed") {
		t.Error("a hold outlasts its time")
	}
	begin("busy")
	held = 0
	if !keeps(3, maxHeldPins) || keeps(5, 1) || end("busy") {
		t.Error("a hold outlasts its memory")
	}
	for i := range maxHolds + 1 {
		begin(fmt.Sprint(i))
	}
	if end(fmt.Sprint(maxHolds)) || !end("0") {
		t.Error("the wrong hold is refused")
	}
}
