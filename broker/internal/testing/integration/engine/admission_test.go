package engine_test

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// A record needs the same rights, whether a client publishes it or restores it.
func TestAdmission(t *testing.T) {
	t.Parallel()
	n := StartSecure(t, NewCA(t))
	AddRules(t, n, Allow("maker", auth.RightCreate, ">"),
		Allow("form", auth.RightCreate, ">"), Allow("form", auth.RightPublish, "*.signup"),
		Allow("writer", auth.RightCreate, ">"), Allow("writer", auth.RightPublish, ">"))
	live := CreateOn(t, n, catalog.StreamSpec{Name: "live", KeepLatest: 1})
	for i, tc := range []struct {
		what, who, subject, key, rollup string // subject follows the name of the stream
		want                            wire.Code
	}{
		{"its subject", "form", ".signup", "", "", 0},
		{"another subject", "form", ".other", "", "", wire.CodeDenied},
		{"no right to publish", "maker", ".signup", "", "", wire.CodeDenied},
		{"a subject of no stream", "writer", "ly", "", "", wire.CodeSubjectMismatch},
		{"a key through another subject", "form", ".signup", "4711", "", wire.CodeDenied},
		{"a key with the right to the store", "writer", ".signup", "4711", "", 0},
		{"a rollup of its subject", "form", ".signup", "", "sub", 0},
		{"a rollup of all", "writer", ".signup", "", "all", wire.CodeDenied},
		{"a rollup of all with the right to erase", "admin", ".signup", "", "all", 0},
	} {
		c := n.Engine.As(auth.Identity{Name: tc.who, Method: "certificate"})
		encode := func(st *catalog.Stream, mixed bool) []byte {
			var headers []wire.Header
			if tc.rollup != "" {
				headers = []wire.Header{{Name: []byte(streamrules.RollupHeader), Value: []byte(tc.rollup)}}
			}
			var b wire.Builder
			b.Reset(nil, wire.MaxBatch)
			if mixed {
				_ = b.Append(st.Name+".signup", nil, nil, nil, 0)
			}
			if err := b.Append(st.Name+tc.subject, []byte(tc.key), bytes.Repeat([]byte("v"), 1000), headers, 0); err != nil {
				t.Fatal(err)
			}
			return b.Finish(0, mixed) // and compressed
		}
		check := func(how string, err error) {
			if err != nil && n.CodeOf(err) != tc.want || err == nil && tc.want != 0 {
				t.Errorf("%s, %s: %v, want %v", tc.what, how, err, tc.want)
			}
		}
		for _, mixed := range []bool{false, true} {
			p, err := c.Open(&wire.Open{Stream: live.ID, MapVersion: live.MapVersion})
			if err != nil {
				t.Fatal(err)
			}
			b, _ := wire.ParseBatch(encode(live, mixed))
			check("published", p.Admit(new(engine.Workspace), &b, nil, new(engine.Batch)))

			st := CreateOn(t, n, catalog.StreamSpec{Name: fmt.Sprintf("restored-%d-%t", i, mixed), KeepLatest: 1, Restoring: true})
			run := wire.Run{Time: 1, Batches: encode(st, mixed)}
			_, err = c.Restore(t.Context(), api.Restore{Stream: st.ID, Runs: run.AppendTo(nil)})
			check("restored", err)
			if stored := ReplicaOn(t, n, st).Raft.HighWatermark() > 0; stored != (tc.want == 0) {
				t.Errorf("%s: stored is %t", tc.what, stored)
			}
		}
	}
}

// Dead letters keep their keys and headers, so they are no way around the admission.
func TestAdmissionOfDeadLetters(t *testing.T) {
	t.Parallel()
	n := StartSecure(t, NewCA(t))
	AddRules(t, n, Allow("form", auth.RightPublish, "*.signup"))
	users := CreateOn(t, n, catalog.StreamSpec{Name: "users", KeepLatest: 1})
	CreateOn(t, n, catalog.StreamSpec{Name: "log"})
	form := n.Engine.As(auth.Identity{Name: "form", Method: "certificate"})
	if err := form.MayForward("log.signup"); err != nil {
		t.Error(err)
	}
	if err := form.MayForward("users.signup"); !errors.Is(err, auth.ErrDenied) {
		t.Errorf("dead letters for a store: %v", err)
	}
	var b wire.Builder
	b.Reset(nil, wire.MaxBatch)
	_ = b.Append("users.signup", nil, nil, []wire.Header{{Name: []byte(streamrules.RollupHeader), Value: []byte("all")}}, 0)
	err := n.Engine.Forward(t.Context(), "users.signup", nil, b.Finish(0, false), nil)
	if n.CodeOf(err) != wire.CodeDenied || ReplicaOn(t, n, users).Raft.HighWatermark() != 0 {
		t.Errorf("a letter that removes all records: %v", err)
	}
}
