package native_test

import (
	"errors"
	"testing"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
)

func TestPublishIf(t *testing.T) {
	n := StartNode(t, t.TempDir())
	c, err := client.Connect(t.Context(), n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.CreateStream(t.Context(), client.StreamConfig{Name: "s", KeepLatest: 2}); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		what      string
		subject   string
		condition client.Condition
		err       error
		value     uint64 // the offset, or the Value of the error
	}{
		{"the first record of a subject", "s.a", client.NoneYet(), nil, 0},
		{"a second first record", "s.a", client.NoneYet(), client.ErrNewerRecord, 1},
		{"another subject", "s.b", client.NoneYet(), nil, 1},
		{"after the newest", "s.a", client.NewestAt(0), nil, 2},
		{"after an older one", "s.a", client.NewestAt(0), client.ErrNewerRecord, 3},
		{"after one that does not exist", "s.c", client.NewestAt(0), client.ErrNewerRecord, 0},
		{"at the end", "s.a", client.AtOffset(3), nil, 3},
		{"at another place", "s.a", client.AtOffset(3), client.ErrUnexpectedOffset, 4},
	} {
		done := make(chan struct{})
		err := c.PublishIf(t.Context(), client.Message{Subject: step.subject}, step.condition, func(ack client.Ack, err error) {
			defer close(done)
			value := ack.Offset
			if refusal, ok := errors.AsType[*client.Error](err); ok {
				value = refusal.Value
			}
			if !errors.Is(err, step.err) || value != step.value {
				t.Errorf("%s: %d, %v; want %d, %v", step.what, value, err, step.value, step.err)
			}
		})
		if err != nil {
			t.Fatal(err)
		}
		<-done
	}
}
