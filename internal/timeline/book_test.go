package timeline

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/auth/creds"
)

var noon = time.Date(2020, 1, 5, 12, 0, 0, 0, time.UTC)

func at(seconds int) time.Time { return noon.Add(time.Duration(seconds) * time.Second) }

func texts(all []Event) (out []string) {
	for _, e := range all {
		out = append(out, strings.TrimSpace(e.Text()+" "+e.UndoCommand()))
	}
	return out
}

func TestStormPushesOutOnlyItsOwnKind(t *testing.T) {
	var b Book
	b.Add(Event{Kind: QuotaChanged, Name: "shop", Time: at(0)})
	var storm sync.WaitGroup
	for _, kind := range []Kind{ClientCame, ClientLeft, ConsumerCreated} {
		storm.Go(func() {
			for i := range 5 * MostOfKind {
				b.Add(Event{Kind: kind, Time: at(1 + i)})
			}
		})
	}
	storm.Wait()
	all := b.Read()
	if len(all) != 1+3*MostOfKind || all[0].Kind != QuotaChanged || !all[1].Time.Equal(at(1+4*MostOfKind)) {
		t.Errorf("there are %d events, beginning with %v", len(all), all[:2])
	}
}

func TestBooksAgreeInAnyOrder(t *testing.T) {
	var events []Event
	for i := range 2 * MostOfKind {
		events = append(events, Event{ID: fmt.Sprint(i), Kind: NodeStarted, Time: at(i / 3)})
	}
	var a, b Book
	a.Add(events...)
	rand.Shuffle(len(events), func(i, j int) { events[i], events[j] = events[j], events[i] })
	b.Add(events...)
	_, cursor := b.Since(Cursor{})
	b.Add(events...)
	if !reflect.DeepEqual(a.Read(), b.Read()) {
		t.Error("the books differ")
	}
	if again, _ := b.Since(cursor); len(again) > 0 {
		t.Errorf("%d known or evicted events count as new, so nodes would pass them on for ever", len(again))
	}
	if all, _ := a.Since(cursor); len(all) != MostOfKind {
		t.Errorf("the cursor of another book gives %d events", len(all))
	}
}

func TestWrongClockDoesNotBlockAKind(t *testing.T) {
	var b Book
	for range MostOfKind {
		b.Add(Event{Kind: NodeStarted, Node: 1, Time: time.Now().AddDate(1, 0, 0)})
	}
	b.Add(Event{Kind: NodeStarted, Node: 2})
	if first := b.Read()[0]; first.Node != 2 {
		t.Errorf("the first event is %v", first)
	}
}

func TestRead(t *testing.T) {
	shop := Client{Door: "nats", Name: "shop", Host: "127.0.0.1"}
	left := func(seconds int, node uint64, stream Stream) Event {
		return Event{Kind: ClientLeft, Time: at(seconds), Client: shop, SeenBy: []uint64{node}, Publishes: true, Streams: []Stream{stream}}
	}
	var b Book
	b.Add(left(0, 2, Stream{1, "orders"}), left(3, 1, Stream{2, "audit"}), left(10, 1, Stream{1, "orders"}), left(100, 3, Stream{1, "orders"}),
		Event{Kind: QuotaChanged, Time: at(200), User: "admin", Name: "a b", Changes: []Change{{"streams", "5", ""}}, Undo: []string{"quota", "set", "a b"}},
		Event{Kind: ConsumerResumed, Time: at(301), Name: "billing"},
		Event{Kind: "of-a-later-version", Time: at(302)})
	want := []string{
		`the nats client "shop" at 127.0.0.1 left nodes 1 and 2 (it publishes to orders, audit)`,
		`the nats client "shop" at 127.0.0.1 left node 1 (it publishes to orders)`,
		`the nats client "shop" at 127.0.0.1 left node 3 (it publishes to orders)`,
		"admin changed the quota of a b: streams from 5 to none tidewire quota set 'a b'",
		"consumer billing was resumed",
	}
	for range 2 { // reading changes nothing
		if got := texts(b.Read()); !slices.Equal(got, want) {
			t.Errorf("got\n%s", strings.Join(got, "\n"))
		}
	}
}

func TestEventsHaveNoTokensAndAreBounded(t *testing.T) {
	token := creds.NewToken(creds.Fingerprint{1}).String()
	long := token + strings.Repeat("é\x1b", 1<<16)
	var b Book
	b.Add(Event{Kind: ClientCame, User: long, Name: long, Holder: long, Detail: long, Client: Client{Name: long}, Filters: []string{long},
		Streams: make([]Stream, 1000), Changes: slices.Repeat([]Change{{"f", long, long}}, 1000), Undo: []string{token}})
	e := b.Read()[0]
	stored := string((&File{Events: []Event{e}}).Encode())
	if strings.Contains(stored, token) || len(stored) > 64<<10 || strings.Contains(e.Text(), "\x1b") {
		t.Errorf("the event has %d bytes: %.200s", len(stored), stored)
	}
}
