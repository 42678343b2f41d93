package roster

import (
	"math"
	"strconv"
	"testing"
	"time"
)

func publishOnce(r *Roster, user, stream string, bytes int) {
	c := add(r, HTTP, user)
	c.Published(1, bytes)
	r.Sample(time.Now())
	c.Note(Use{Kind: Publish, Stream: stream})
	c.Remove()
}

func TestPublisherRate(t *testing.T) {
	var r Roster
	c, now := add(&r, Kafka, "shop"), time.Now()
	c.Note(Use{Kind: Publish, Stream: "orders"})
	c.Note(Use{Kind: Publish, Stream: "clicks"})
	c.Note(Use{Kind: Fetch, Stream: "prices"})
	for range 200 {
		now = now.Add(5 * time.Second)
		c.Published(1, 5000)
		r.Sample(now)
	}
	r.Sample(now.Add(time.Hour))
	c.Remove()
	got := r.Publishers.Of("orders")
	if len(got) != 1 || math.Abs(got[0].Rate-1000) > 20 || !got[0].Last.Equal(now) || !got[0].Shared || r.Publishers.Of("prices") != nil {
		t.Errorf("%#v", got)
	}
}

func TestPublishersAreBounded(t *testing.T) {
	var r Roster
	publishOnce(&r, "shop", "orders", 1e9)
	for i := range maxStreams {
		publishOnce(&r, strconv.Itoa(i), "orders", 1)
		publishOnce(&r, "shop", strconv.Itoa(i), 1)
	}
	if len(r.Publishers.byStream) != maxStreams {
		t.Errorf("%d streams", len(r.Publishers.byStream))
	}
	r.Publishers.MakeRoom(map[string]bool{"orders": true})
	if got := r.Publishers.Of("orders"); len(got) != maxPublishers || got[0].User != "shop" || len(r.Publishers.byStream) != 1 {
		t.Errorf("%#v", got)
	}
}
