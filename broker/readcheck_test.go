package broker

import (
	"testing"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/admin"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/creds"
	"github.com/tidewire/tidewire/proto/wire"
)

// A replica has records with a subject that, as far as its node knows, the stream does not capture. Only a client with the right gets them.
func TestFetchAuthorizesRecords(t *testing.T) {
	t.Parallel()
	ca := newCA(t)
	n := startSecure(t, ca)
	addRules(t, n, allow("some", auth.RightRead, "users.>"), allow("more", auth.RightRead, "users.>"), allow("more", auth.RightRead, "salaries"))
	as := func(who string) *peer {
		p, err := dialTLS(t, n, creds.Client, ca.client(who), creds.ProtocolClient)
		if err != nil {
			t.Fatal(err)
		}
		h := hello()
		h.Features = wire.FeatureLatest
		p.send(h.AppendTo([]byte(wire.Magic), 0))
		p.recv(wire.OpWelcome)
		return p
	}
	st := createOn(t, n, cluster.StreamSpec{Name: "users", Subjects: []string{"users.>"}, KeepLatest: 1, Restoring: true})
	request := admin.Restore{Stream: st.ID, End: 4}
	for _, run := range []wire.Run{
		{Base: 0, Time: 1, Batches: batch(t, 0, message{"salaries", "anna", "1"})},
		{Base: 1, Time: 2, Batches: encode(t, 1, true, message{"users.bob", "bob", "2"}, message{"salaries", "carl", "3"})},
		{Base: 3, Time: 3, Batches: batch(t, 3, message{"users.dora", "dora", "4"})},
	} {
		request.Runs = run.AppendTo(request.Runs)
	}
	eventually(t, "the records are stored", func() bool { _, err := n.restoreRecords(t.Context(), request); return err == nil })

	some, more := as("some"), as("more")
	from := func(offset uint64) wire.Fetch {
		return wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromOffset, Value: offset}, MaxBytes: 1}
	}
	key := func(key string) wire.Fetch { return wire.Fetch{Stream: st.ID, Latest: 1, Key: key} }
	for _, q := range []wire.Fetch{from(0), from(1), key("anna"), key("carl")} {
		if _, got := more.fetch(q); len(got) == 0 {
			t.Errorf("%+v gives the client with the right nothing", q)
		}
		some.send(q.AppendTo(nil, some.next()))
		some.recvError(wire.CodeDenied)
	}
	for _, q := range []wire.Fetch{from(3), key("bob")} {
		if _, got := some.fetch(q); len(got) != 1 {
			t.Errorf("%+v gives %+v", q, got)
		}
	}
}
