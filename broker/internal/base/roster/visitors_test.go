package roster

import (
	"fmt"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/auth"
)

func TestVisitors(t *testing.T) {
	var r Roster
	began := time.Now()
	add := func(name string) *Client { return r.Add(Native, auth.Identity{}, name, nil) }
	publish := Use{Kind: Publish, Stream: "orders"}
	shop, idle, command := add("shop"), add("idle"), add("command")
	shop.Note(publish)
	command.Note(publish)
	command.Remove()
	var got []string
	for second := 5; second <= 120; second += 5 {
		switch second {
		case 30: // a reconnect
			shop.Remove()
			shop = add("shop")
			shop.Note(publish)
		case 60:
			idle.Note(publish)
		case 90:
			delete(r.clients, shop.key) // Remove would use the real clock
		}
		r.Sample(began.Add(time.Duration(second)*time.Second + time.Second/2))
		for _, v := range r.Visitors.News() {
			got = append(got, fmt.Sprint(v.Client.Name, " ", v.Left, " ", int(v.Time.Sub(began).Seconds()/5)*5))
		}
	}
	if want := "[shop false 0 idle false 55 shop true 85]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
}
