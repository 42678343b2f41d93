package records

import (
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/sys"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// The stream is purged and restored after the pause and before the new SUBSCRIBE, so no node sends a notice.
func TestDeletionAtTheEndOfAPause(t *testing.T) {
	state := &catalog.State{NextStream: 2, Streams: map[uint64]*catalog.Stream{1: {ID: 1, Name: "a", Subjects: []string{"a"}}}}
	cfg := env.Config{MemoryLimit: 64 << 20, SlowConsumerTimeout: time.Hour}
	s := New(env.New(t.Context(), sys.OS{}, cfg.WithDefaults(), ""), nil, nil, nil)
	s.state = func() *catalog.State { return state } // so that the catalog changes at an exact moment
	p := &prefetch{service: s, ctx: t.Context(), queue: s.waitQueues.addReaders("", 1), frames: s.env.Memory.Prefetch.Open()}
	f := newFeed(0, p)
	p.streams = newStreamTracker(s.state, "*", f)
	if err := p.Await(1); err != nil {
		t.Fatal(err)
	}
	p.streams.noteReported(&client.Error{Code: wire.CodeUnknownStream, Stream: "a"}) // an earlier one
	state = &catalog.State{NextStream: 2, Streams: map[uint64]*catalog.Stream{1: {ID: 1, Name: "a", Created: 1}}}
	if err := p.Take(1); err != nil || len(f.out) != 1 || f.out[0].Problem.Reason != "UNKNOWN_STREAM" {
		t.Errorf("got %v, %v; want a notice of the deletion", f.out, err)
	}
}

func TestRefusedResendIsAnUnknownOutcome(t *testing.T) {
	for cause, want := range map[error]wire.Code{nil: wire.CodeOverloaded, client.ErrUnknownOutcome: wire.CodeUnknownOutcome} {
		if got := publishError(&client.Error{Code: wire.CodeOverloaded, Message: "full", Err: cause}); !hasCode(got, want) {
			t.Errorf("got %v, want %s", got, want)
		}
	}
}
