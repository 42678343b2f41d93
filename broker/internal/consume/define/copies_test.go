package define

import (
	"fmt"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestFromCopies(t *testing.T) {
	state := &catalog.State{Consumers: new(definitions.Table), Streams: map[uint64]*catalog.Stream{
		1: {ID: 1, Subjects: []string{"a.>"}, Partitions: make([]catalog.Partition, 3)},
		2: {ID: 2, Subjects: []string{"b.>"}, Partitions: make([]catalog.Partition, 1)},
	}}
	state.Consumers.Unsurveyed = map[uint64]bool{1: true, 2: true}
	queue := func(filter string, deliveries uint32, dead string, expire time.Duration) *consume.View {
		return &consume.View{Config: wire.ConsumerConfig{Kind: wire.KindQueue, Filters: []string{filter},
			MaxDeliveries: deliveries, DeadLetter: dead, Expire: expire}}
	}
	live := func(v *consume.View) *consume.View { v.Live = true; return v }
	since := func(ms int64, v *consume.View) *consume.View { v.Since = ms; return v }
	type views = []*consume.View
	for name, x := range map[string]struct {
		a, b views
		want string
	}{
		"equal": {views{queue("*.x", 3, "d", time.Second)}, views{queue("*.x", 3, "d", time.Second)}, `[*.x] 3 "d" 1s;`},
		"settings that drop least": {views{queue("*.x", 3, "", time.Second)}, views{queue("*.x", 5, "d", 0)},
			`[*.x] 5 "d" 0s differed;`},
		"filters of members": {views{queue("a.x", 3, "", 0), live(queue("a.y", 0, "", 0))}, nil, `[a.y] 0 "" 0s differed;`},
		"union":              {views{queue("a.x", 3, "d", 0), queue("a.y", 3, "d", 0)}, nil, `[a.x a.y] 3 "d" 0s differed;`},
		"dead letters of another team": {views{queue("a.x", 3, "d", 0), queue("a.y", 3, "e", 0)}, nil,
			`[a.x a.y] 0 "" 0s differed;`},
		"two teams": {views{queue("a.x", 1, "", 0)}, views{queue("b.x", 2, "", 0)}, `[a.x] 1 "" 0s;[b.x] 2 "" 0s;`},
		"collision": {views{queue("*.x", 1, "", 0)}, views{queue("b.y", 2, "", 0)},
			`[*.x] 1 "" 0s without [2] differed;[b.y] 2 "" 0s;`},
		"stale filter": {views{queue("a.x", 0, "", 0), queue("b.x", 0, "", 0)}, views{queue("b.y", 0, "", 0)},
			`[a.x] 0 "" 0s without [2] differed;[b.y] 0 "" 0s;`},
		"narrowed filter": {views{queue(">", 0, "", 0)}, views{queue("b.*", 0, "", 0)}, `[a.>] 0 "" 0s differed;[b.*] 0 "" 0s;`},
		"earliest start": {views{since(9, queue("a.x", 0, "", 0)), since(7, queue("a.x", 0, "", 0))}, nil,
			`[a.x] 0 "" 0s begin 7;`},
	} {
		copies := []streamCopies{{state.Streams[1], x.a}}
		if x.b != nil {
			copies = append(copies, streamCopies{state.Streams[2], x.b})
		}
		got := ""
		for _, c := range fromCopies(state, "workers", copies, nil) {
			got += fmt.Sprintf("%v %d %q %v", c.Config.Filters, c.Config.MaxDeliveries, c.Config.DeadLetter, c.Config.Expire)
			for _, m := range c.Moves {
				got += fmt.Sprintf(" %s %d", m.Kind, m.Start.Value)
			}
			if c.Without != nil {
				got += fmt.Sprint(" without ", c.Without)
			}
			if c.Differed != "" {
				got += " differed"
			}
			got += ";"
		}
		if got != x.want {
			t.Errorf("%s: %s, want %s", name, got, x.want)
		}
	}
}
