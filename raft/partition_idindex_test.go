package raft

import (
	"math/rand/v2"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// The window finds the newest record of each id that it has, and no other, while ids repeat, come and go.
func TestIDIndexMatchesList(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	var w idWindow
	var list []storedID
	for n := range 20_000 {
		for len(list) >= 8<<(n/5000) {
			w.dropOldest()
			list = list[1:]
		}
		list = append(list, storedID{id: wire.ID{byte(random.IntN(200))}, offset: storage.Offset(n + 1)})
		w.add(list[len(list)-1])
		for range 4 {
			id := wire.ID{byte(random.IntN(200))}
			var want storage.Offset
			for _, s := range list {
				if s.id == id {
					want = s.offset
				}
			}
			if got, _, ok := w.find(id); got != want || ok != (want > 0) {
				t.Fatalf("after %d ids, %x is at offset %d, want %d", n+1, id, got, want)
			}
		}
	}
}
