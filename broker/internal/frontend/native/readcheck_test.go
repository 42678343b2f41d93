package native_test

import (
	"testing"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// A replica has records with a subject that, as far as its node knows, the stream does not capture. Only a client with the right gets them.
func TestFetchAuthorizesRecords(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	n := StartSecure(t, ca)
	AddRules(t, n, Allow("some", auth.RightRead, "users.>"), Allow("more", auth.RightRead, "users.>"), Allow("more", auth.RightRead, "salaries"))
	as := func(who string) *WireClient {
		p, err := DialTLS(t, n, creds.Client, ca.Client(who), creds.ProtocolClient)
		if err != nil {
			t.Fatal(err)
		}
		h := Hello()
		h.Features = wire.FeatureLatest
		p.Send(h.AppendTo([]byte(wire.Magic), 0))
		p.Recv(wire.OpWelcome)
		return p
	}
	st := CreateOn(t, n, catalog.StreamSpec{Name: "users", Subjects: []string{"users.>"}, KeepLatest: 1, Restoring: true})
	runs := []wire.Run{ // as a replica has them whose node does not know the subject salaries yet
		{Base: 0, Time: 1, Batches: Batch(t, 0, Message{Subject: "salaries", Key: "anna", Value: "1"})},
		{Base: 1, Time: 2, Batches: Encode(t, 1, true, Message{Subject: "users.bob", Key: "bob", Value: "2"}, Message{Subject: "salaries", Key: "carl", Value: "3"})},
		{Base: 3, Time: 3, Batches: Batch(t, 3, Message{Subject: "users.dora", Key: "dora", Value: "4"})},
	}
	if _, err := ReplicaOn(t, n, st).Raft.Restore(t.Context(), runs, 4); err != nil {
		t.Fatal(err)
	}

	some, more := as("some"), as("more")
	from := func(offset uint64) wire.Fetch {
		return wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromOffset, Value: offset}, MaxBytes: 1}
	}
	key := func(key string) wire.Fetch { return wire.Fetch{Stream: st.ID, Latest: 1, Key: key} }
	for _, q := range []wire.Fetch{from(0), from(1), key("anna"), key("carl")} {
		if _, got := more.Fetch(q); len(got) == 0 {
			t.Errorf("%+v gives the client with the right nothing", q)
		}
		some.Send(q.AppendTo(nil, some.Next()))
		some.RecvError(wire.CodeDenied)
	}
	for _, q := range []wire.Fetch{from(3), key("bob")} {
		if _, got := some.Fetch(q); len(got) != 1 {
			t.Errorf("%+v gives %+v", q, got)
		}
	}
}
