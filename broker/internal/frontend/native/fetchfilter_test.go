package native_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
)

// A client that may read one subject of a stream can read the last records of it, the present ones, and those since a time, and never sees
// the others.
func TestReadPartOfAStream(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	n := StartSecure(t, ca)
	connect := func(name string) *client.Client {
		c, err := client.Connect(t.Context(), n.Addr().String(), client.WithCertificates(ca.Client(name)))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	admin := connect("admin")
	if _, err := admin.CreateStream(t.Context(), client.StreamConfig{Name: "orders"}); err != nil {
		t.Fatal(err)
	}
	const all = 600 // more than the client's first step backwards
	for i := range all {
		subject := "orders.secret"
		if i%300 == 0 {
			subject = "orders.new"
		}
		if _, err := admin.Publish(t.Context(), client.Message{Subject: subject, Value: fmt.Append(nil, i)}); err != nil {
			t.Fatal(err)
		}
	}
	AddRules(t, n, Allow("shop", auth.RightRead, "orders.new"))
	shop := connect("shop")
	present := func(from client.SubscribeOption) (got []string) {
		t.Helper()
		sub, err := shop.Subscribe(t.Context(), "orders.new", from)
		if err != nil {
			t.Fatal(err)
		}
		defer sub.Close()
		for rec, err := range sub.CatchUp(t.Context()) {
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, string(rec.Value))
		}
		return got
	}
	for name, c := range map[string]struct {
		from client.SubscribeOption
		want []string
	}{
		"first":  {client.FromFirst(), []string{"0", "300"}},
		"last":   {client.FromLast(), []string{"300"}},
		"last 5": {client.FromLastN(5), []string{"0", "300"}},
		"time":   {client.FromTime(time.Now().Add(-time.Hour)), []string{"0", "300"}},
	} {
		if got := present(c.from); !slices.Equal(got, c.want) {
			t.Errorf("from %s: %q, want %q", name, got, c.want)
		}
	}
	var got []string
	for at := uint64(0); at < all; {
		f, err := shop.Fetch(t.Context(), "orders", 0, client.FromOffset(at), client.Matching("orders.new"))
		if err != nil {
			t.Fatal(err)
		}
		for _, r := range f.Records {
			got = append(got, string(r.Value))
		}
		if f.Next <= at {
			t.Fatalf("from %d, the next is %d", at, f.Next)
		}
		at = f.Next
	}
	if want := []string{"0", "300"}; !slices.Equal(got, want) {
		t.Errorf("fetched %q, want %q", got, want)
	}
	for _, filter := range []string{"orders.secret", "orders.>", ""} {
		if _, err := shop.Fetch(t.Context(), "orders", 0, client.Matching(filter)); !errors.Is(err, client.ErrDenied) {
			t.Errorf("fetch with the filter %q: %v", filter, err)
		}
	}
}
