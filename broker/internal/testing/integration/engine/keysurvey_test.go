package engine_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
)

func TestKeyCheckResumes(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	st := CreateOn(t, n, catalog.StreamSpec{Name: "users"})
	const records = 8
	for i := range records {
		Publish(t, n, st, Message{Subject: "users", Key: fmt.Sprint(i), Value: strings.Repeat("x", replica.ChunkBytes/2)})
	}
	p := ReplicaOn(t, n, st)
	surveyChunk := func() (engine.SurveyProgress, error) { return n.Engine.Surveys.Of(p.Group).Step(p, 0) }
	for before := uint64(records); before > 0; {
		got, err := surveyChunk()
		if err != nil || got.Unread >= before || before-got.Unread > 3 || got.Keys != records-got.Unread {
			t.Fatalf("got %+v, %v; want one more chunk of the %d unread records, and all keys so far", got, err, before)
		}
		before = got.Unread
	}
	Publish(t, n, st, Message{Subject: "users", Key: "a"}, Message{Subject: "users"})
	for range 2 { // a second attempt does not pass over it
		if got, err := surveyChunk(); err != nil || got.Keyless == nil || *got.Keyless != records+1 {
			t.Fatalf("got %+v, %v; want the last record, which has no key", got, err)
		}
	}
}
