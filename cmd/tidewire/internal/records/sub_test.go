package records

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
)

// A partition that nobody serves is not an empty one.
func TestSubPresentOfWhatIsNotServed(t *testing.T) {
	st := client.Stream{Name: "s", Subjects: []string{"s"}, Partitions: []client.Partition{{}}}
	for _, err := range fetchStreams(t.Context(), nil, []client.Stream{st}, "s", func(*client.Stream, uint32) client.Start { return client.FromFirst() }, nil, true) {
		if err == nil || !strings.Contains(err.Error(), "stream s, partition 0 is not served") {
			t.Errorf("%v", err)
		}
		return
	}
	t.Error("it is said to be empty")
}

// If no replica that answers has the last records, the reading ends with an error.
func TestSubPresentLacksTheEnd(t *testing.T) {
	n := clitest.StartNode(t, t.TempDir(), true)
	cl, err := client.Connect(t.Context(), n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	if _, err := cl.Publish(t.Context(), client.Message{Subject: "s", Value: []byte("one")}); err != nil {
		t.Fatal(err)
	}
	st, err := cl.Stream(t.Context(), "s")
	if err != nil {
		t.Fatal(err)
	}
	st.Partitions[0].HighWatermark = 3 // as a leader has said that is gone now
	var got []string
	for r, err := range fetchStreams(t.Context(), cl, []client.Stream{st}, "s", func(*client.Stream, uint32) client.Start { return client.FromFirst() }, nil, true) {
		got = append(got, fmt.Sprintf("%s %v", r.Value, err))
	}
	if want := []string{"one <nil>", " stream s, partition 0: no replica that answers has offsets 1 to 2: try again"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// What sub reads may have no leader for a moment. It waits for one, but not for ever.
func TestServed(t *testing.T) {
	stream := func(name string, leader uint64) client.Stream {
		return client.Stream{Name: name, Subjects: []string{name}, Partitions: []client.Partition{{Leader: 1}, {Leader: leader}}}
	}
	asked := 0
	elected := func(context.Context) ([]client.Stream, error) {
		asked++
		return []client.Stream{stream("orders", uint64(asked-1))}, nil
	}
	if got, err := listWithLeaders(t.Context(), elected); err != nil || asked != 2 || got[0].Partitions[1].Leader == 0 {
		t.Errorf("asked %d times: %+v, %v", asked, got, err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	never := func(ctx context.Context) ([]client.Stream, error) {
		defer cancel()
		return []client.Stream{stream("orders", 0)}, ctx.Err()
	}
	if got, err := listWithLeaders(ctx, never); err != nil || len(got) != 1 {
		t.Errorf("without a leader: %+v, %v", got, err)
	}
}
