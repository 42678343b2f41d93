package admin_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/brokertest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/admin"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestSeekAndLag(t *testing.T) {
	ctx, c := t.Context(), brokertest.Start(t).Client()
	a := admin.New(c)
	defer a.Close()
	for _, name := range []string{"eu", "us"} {
		check(t, a.CreateOrUpdateStream(ctx, admin.Stream{Name: name}))
		check(t, a.CreateConsumer(ctx, admin.Consumer{Name: "mail", Queue: true, Filters: []string{name}}))
		for range 3 {
			_, err := c.Publish(ctx, client.Message{Subject: name})
			check(t, err)
		}
	}
	check(t, a.CreateConsumer(ctx, admin.Consumer{Name: "billing", Filters: []string{"eu", "us"}}))
	for i, step := range []struct {
		to     admin.Target
		err    error
		eu, us uint64 // committed offsets
	}{
		{admin.ToNext(), nil, 3, 3},
		{admin.Target{}, client.ErrMalformed, 3, 3},
		{admin.Target{}.InStream("eu"), client.ErrMalformed, 3, 3},
		{admin.ToTime(time.Time{}), client.ErrMalformed, 3, 3},
		{admin.ToOffset("eu", 0, 0).InStream("us"), client.ErrMalformed, 3, 3},
		{admin.ToFirst().InStream(""), client.ErrMalformed, 3, 3},
		{admin.ToFirst().InStream("asia"), client.ErrMalformed, 3, 3},
		{admin.ToOffset("eu", 1, 0), client.ErrMalformed, 3, 3},
		{admin.ToOffset("eu", 0, 4), client.ErrOffsetRange, 3, 3},
		{admin.ToFirst().InStream("us"), nil, 3, 0},
		{admin.ToTime(time.Now().Add(-time.Hour)), nil, 0, 0},
		{admin.ToOffset("eu", 0, 2), nil, 2, 0},
	} {
		if err := a.SeekConsumer(ctx, "billing", step.to); !errors.Is(err, step.err) {
			t.Errorf("step %d: %v, want %v", i, err, step.err)
		}
		lag, err := a.ConsumerLag(ctx, "billing")
		check(t, err)
		want := []client.PartitionLag{{Stream: "eu", Records: 3 - step.eu, Committed: step.eu, HighWatermark: 3},
			{Stream: "us", Records: 3 - step.us, Committed: step.us, HighWatermark: 3}}
		if !slices.Equal(lag.Partitions, want) || lag.Records != 6-step.eu-step.us || lag.Oldest.IsZero() != (lag.Records == 0) {
			t.Errorf("step %d: %+v, want %+v", i, lag, want)
		}
	}
	all, err := a.ListConsumers(ctx)
	check(t, err)
	var got []string
	for _, c := range all {
		got = append(got, fmt.Sprint(c.Name, c.Streams, c.Queue, c.Lag))
	}
	if want := []string{"billing[eu us] false 4", "mail[eu] true 3", "mail[us] true 3"}; !slices.Equal(got, want) {
		t.Errorf("the list is %q, want %q", got, want)
	}
	_, err = a.ConsumerLag(ctx, "nobody")
	for _, err := range []error{err, a.SeekConsumer(ctx, "nobody", admin.ToFirst())} {
		if !errors.Is(err, admin.ErrUnknownConsumer) {
			t.Errorf("an unknown consumer: %v", err)
		}
	}
}
