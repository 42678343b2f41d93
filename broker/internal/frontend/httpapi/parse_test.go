package httpapi

import (
	"bytes"
	"errors"
	"io"
	"math"
	"net/http"
	"reflect"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestEventID(t *testing.T) {
	var at positions
	for _, r := range []*logv1.Record{{Stream: "refunds", StreamId: 7, Partition: 1, Offset: 3}, {Stream: "orders", StreamId: 3, Partition: 2, Offset: 70},
		{Stream: "orders", StreamId: 3, Offset: 2}, {Stream: "orders", StreamId: 3, Offset: 9}} {
		at.advance(r)
	}
	const want = "1~orders:3:a,,1z~refunds:7:,4"
	if got, err := parseID(want); string(at.appendID(nil)) != want || err != nil || len(got) != 3 {
		t.Errorf("the id is %s, and is read as %v, %v", at.appendID(nil), got, err)
	}
	for _, id := range []string{"", "2", "17", "1~", "1~orders:3:", "1~orders:0:1", "1~orders:3:1,", "1~orders:3:-1", "1~a:3:1~b:3:,1", "1~a\n:3:1", "1~a:3:zzzzzzzzzzzzzz",
		"1~a:3:1:", "1~a:3:1:-1", "1~a:3:1:1:0", "1~a:3:1:1:1:1", "1~a:3:1.,1:5", "1~a:3:1.6,1:5"} {
		if got, err := parseID(id); err == nil {
			t.Errorf("%q is read as %v", id, got)
		}
	}
}

// An id has room for 1,000 partitions with two billion records each. A longer one is not sent.
func TestLongEventID(t *testing.T) {
	e := new(eventStream)
	for partition := range uint32(2000) {
		if e.position.advance(&logv1.Record{Stream: "orders", StreamId: 1, Partition: partition, Offset: 2e9}); partition == 999 {
			if got, err := parseID(string(e.position.appendID(nil))); err != nil || len(got) != 1000 {
				t.Errorf("%d positions, %v", len(got), err)
			}
		}
	}
	if err := e.event(nil); !errors.Is(err, errLongID) {
		t.Errorf("got %v", err)
	}
}

func FuzzEventID(f *testing.F) {
	f.Add("1~orders:3:a,1z:my9x2k00")
	f.Add("1~orders:3:a.my9x1000,1z,4.:my9x2k00")
	f.Add("1~orders:3:a,,1z~refunds:7:,4")
	f.Fuzz(func(t *testing.T, id string) {
		at, err := parseID(id)
		for i := 1; i < len(at) && err == nil; i++ {
			if comparePositions(at[i-1], at[i]) >= 0 {
				t.Errorf("%q has positions out of order: %v", id, at)
			}
		}
		if err == nil && bytes.ContainsAny(at.appendID(nil), "\r\n\x00") {
			t.Errorf("%q would end its line", id)
		}
	})
}

func FuzzLines(f *testing.F) {
	f.Add([]byte("\xef\xbb\xbf{\"subject\":\"a\",\"value\":\"v\",\"headers\":[{\"name\":\"n\"}]}\r\n\r\n"))
	f.Add([]byte("\xff\xfe{\x00"))
	f.Fuzz(func(t *testing.T, body []byte) {
		u := &upload{defaults: &logv1.Message{Id: "id"}}
		if u.parse(bytes.NewReader(body), memory.New(math.MaxInt64).Transit.Open()) != nil {
			return
		}
		ids := make(map[string]bool)
		r, err := u.Recv()
		for ; err == nil; r, err = u.Recv() {
			for _, m := range r.Messages {
				ids[m.Id] = true
			}
		}
		if err != io.EOF || len(ids) != len(u.lines) || !slices.IsSortedFunc(u.lines, func(a, b line) int { return int(a.number - b.number) }) {
			t.Errorf("the lines %v have the ids %v: %v", u.lines, ids, err)
		}
	})
}

func FuzzRequest(f *testing.F) {
	f.Add("from=10m&ttl=1d&header=a%3Db&key=%ff&id=1", `"1-0", W/"2", *`)
	f.Fuzz(func(t *testing.T, raw, etags string) {
		if c, err := parseConditions(http.Header{"If-Match": {etags}}); err == nil && len(c.match) == 0 {
			t.Errorf("If-Match: %q is no condition", etags)
		}
		q, err := parseQuery(raw, []string{"from", "subject", "key", "id", "ttl", "delay", "header"})
		if err != nil {
			return
		}
		x := &exchange{query: q}
		x.query.start()
		if m, err := x.messageFromQuery(); err == nil {
			if _, err := proto.Marshal(m); err != nil {
				t.Errorf("%q gives %v: %v", raw, m, err)
			}
		}
	})
}

// If the call ends before all records have an answer, those that LogService has got may be stored.
func TestLinesWithoutAnswer(t *testing.T) {
	u := &upload{lines: []line{{number: 1, stored: true}, {number: 3, stored: true}, {number: 4}, {number: 5}, {number: 6, stored: true}, {number: 7}}}
	u.published.Store(5)
	got := u.explain(refusal(http.StatusServiceUnavailable, wire.CodeNotLeader, "")).Lines
	if want := (&lineOutcomes{Stored: [][2]int{{1, 3}, {6, 6}}, Unknown: [][2]int{{4, 5}}}); !reflect.DeepEqual(got, want) {
		t.Errorf("got %v", got)
	}
}
