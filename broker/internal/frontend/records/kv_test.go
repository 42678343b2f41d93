package records_test

import (
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

func TestLogServiceKV(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.Dev = false })
	for _, spec := range []catalog.StreamSpec{{Name: "users", KeepLatest: 3}, {Name: "orders"}} {
		if _, err := Operator(n).CreateStream(t.Context(), spec, false); err != nil {
			t.Fatal(err)
		}
	}
	c, key := LogClient(t, n), []byte("4711")
	get := func() *logv1.Entry {
		t.Helper()
		r, err := c.GetValue(Short(t), &logv1.GetValueRequest{Stream: "users", Key: key})
		if err != nil {
			t.Fatal(err)
		}
		return r.Entry
	}
	put := func(r *logv1.PutValueRequest) error {
		_, err := c.PutValue(Short(t), r)
		return err
	}
	create, first := &logv1.PutValueRequest_Create{Create: true}, &logv1.PutValueRequest_Revision{Revision: 0}

	if e := get(); e != nil {
		t.Errorf("a new store has %v", e)
	}
	for _, step := range []struct {
		what   string
		err    error
		code   codes.Code
		reason string
	}{
		{"update without a value", put(&logv1.PutValueRequest{Stream: "users", Key: key, Condition: first}), codes.Aborted, "KEY_CHANGED"},
		{"create", put(&logv1.PutValueRequest{Stream: "users", Key: key, Value: []byte("Ada"), Condition: create}), codes.OK, ""},
		{"create again", put(&logv1.PutValueRequest{Stream: "users", Key: key, Condition: create}), codes.Aborted, "KEY_CHANGED"},
		{"update", put(&logv1.PutValueRequest{Stream: "users", Key: key, Value: []byte("Grace"), Condition: first, Ttl: durationpb.New(time.Hour)}), codes.OK, ""},
		{"update again", put(&logv1.PutValueRequest{Stream: "users", Key: key, Condition: first}), codes.Aborted, "KEY_CHANGED"},
		{"no key", put(&logv1.PutValueRequest{Stream: "users"}), codes.InvalidArgument, "MALFORMED"},
		{"no name", put(&logv1.PutValueRequest{Key: key}), codes.InvalidArgument, "BAD_NAME"},
		{"no time to live", put(&logv1.PutValueRequest{Stream: "users", Key: key, Ttl: durationpb.New(0)}), codes.InvalidArgument, "MALFORMED"},
		{"too large", put(&logv1.PutValueRequest{Stream: "users", Key: key, Value: make([]byte, 1<<20)}), codes.InvalidArgument, "TOO_LARGE"},
		{"an unknown store", put(&logv1.PutValueRequest{Stream: "nothing", Key: key}), codes.NotFound, "UNKNOWN_STREAM"},
		{"a stream that is no store", put(&logv1.PutValueRequest{Stream: "orders", Key: key}), codes.FailedPrecondition, "UNSUPPORTED"},
	} {
		if code, reason, _ := Refusal(step.err); code != step.code || reason != step.reason {
			t.Errorf("%s: %v %s, want %v %s: %v", step.what, code, reason, step.code, step.reason, step.err)
		}
	}
	if e := get(); string(e.GetValue()) != "Grace" || e.Revision != 1 {
		t.Errorf("the value is %v", e)
	}

	if _, err := c.DeleteValue(Short(t), &logv1.DeleteValueRequest{Stream: "users", Key: key}); err != nil {
		t.Fatal(err)
	}
	if e := get(); e != nil {
		t.Errorf("a deleted key has %v", e)
	}
	history, err := c.GetHistory(Short(t), &logv1.GetHistoryRequest{Stream: "users", Key: key})
	var changes []string
	for err == nil {
		var r *logv1.GetHistoryResponse
		if r, err = history.Recv(); err == nil {
			changes = append(changes, fmt.Sprintf("%d:%s:%t", r.Entry.Revision, r.Entry.Value, r.Entry.Deleted))
		}
	}
	if got := fmt.Sprint(changes); !errors.Is(err, io.EOF) || got != "[0:Ada:false 1:Grace:false 2::true]" {
		t.Errorf("the history is %s, and ends with %v", got, err)
	}

	// ConsumeStream follows the changes. Headers tell of a time to live and of a deletion.
	records := Next(t, ConsumeStream(t, c, &logv1.ConsumeStreamRequest{Filter: "users", Start: FromFirst()}), 3)
	for i, want := range map[int]string{1: "Tidewire-TTL", 2: "Tidewire-Deleted"} {
		if h := records[i].Headers; len(h) != 1 || h[0].Name != want {
			t.Errorf("record %d has the headers %v, want %s", i, h, want)
		}
	}
}

func TestDeleteValueAtRevision(t *testing.T) {
	n := StartNode(t, t.TempDir())
	CreateOn(t, n, catalog.StreamSpec{Name: "users", KeepLatest: 1})
	c, ctx, key := LogClient(t, n), Short(t), []byte("4711")
	put, err := c.PutValue(ctx, &logv1.PutValueRequest{Stream: "users", Key: key, Value: []byte("Ada")})
	if err != nil {
		t.Fatal(err)
	}
	for _, revision := range []uint64{put.Revision + 1, put.Revision} {
		_, err := c.DeleteValue(ctx, &logv1.DeleteValueRequest{Stream: "users", Key: key, Condition: &logv1.DeleteValueRequest_Revision{Revision: revision}})
		_, reason, _ := Refusal(err)
		got, _ := c.GetValue(ctx, &logv1.GetValueRequest{Stream: "users", Key: key})
		if wrong := revision != put.Revision; (reason == "KEY_CHANGED") != wrong || (got.GetEntry() != nil) != wrong {
			t.Errorf("at revision %d: %v, and the key has %v", revision, err, got)
		}
	}
}
