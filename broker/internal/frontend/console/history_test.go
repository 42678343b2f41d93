package console

import (
	"context"
	"encoding/json"
	"testing"
)

// remembers is a node with a fixed past.
type remembers struct {
	Meter
	sums []Sum
}

func (remembers) PastPulses(context.Context) [][]Pulse     { return nil }
func (r remembers) PastSums(context.Context, Series) []Sum { return r.sums }

func TestSumThatLacksAPartitionIsAGap(t *testing.T) {
	c := &Console{meter: remembers{sums: []Sum{{30, 3}, {20, 2}, {}, {0, 3}, {10, 1}}}}
	got, err := json.Marshal(c.historyOf(t.Context(), Series{}, 3))
	if want := `[{"age":35000,"value":0},{"age":25000},{"age":15000},{"age":5000,"value":30}]`; err != nil || string(got) != want {
		t.Errorf("%s, %v; want %s", got, err, want)
	}
}
