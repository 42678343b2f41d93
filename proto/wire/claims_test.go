package wire

import (
	"errors"
	"math"
	"testing"
	"time"
)

func TestClaimLimits(t *testing.T) {
	consume := func(join Join, jobs ...Claim) error {
		q := Consume{Consumer: "q", Member: "a", Config: ConsumerConfig{Kind: KindQueue, Filters: []string{"a"}}, MaxInFlight: 1,
			Join: join, Claims: Claims{Ticket: 1, Jobs: jobs}}
		f, _, err := Decode(q.AppendTo(nil, 1), MinFrameLimit)
		if err != nil {
			t.Fatal(err)
		}
		return q.DecodeVersion(f.Body, f.Version)
	}
	ack := func(offset, count uint64) Claim { return Claim{OffsetRange: OffsetRange{offset, count}} }
	var large, running []Claim
	for i := range uint64(MaxClaims + 1) {
		large = append(large, Claim{OffsetRange{1<<63 + i<<40, 1 << 40}, math.MaxUint32, 1000 * time.Hour, 0})
		running = append(running, Claim{OffsetRange{1<<63 + i, 1}, math.MaxUint32, 1000 * time.Hour, 1})
	}
	if err := errors.Join(consume(JoinAgain, large[1:]...), consume(JoinAgain, running[1:]...)); err != nil {
		t.Error(err)
	}
	for name, err := range map[string]error{
		"too many":   consume(JoinAgain, large...),
		"empty":      consume(JoinAgain, ack(1, 0)),
		"overlap":    consume(JoinAgain, ack(1, 2), ack(2, 1)),
		"overflow":   consume(JoinAgain, ack(2, math.MaxUint64)),
		"first join": consume(JoinAdded),
	} {
		if !errors.Is(err, ErrMalformed) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
