package memory

import (
	"errors"
	"strconv"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

func TestNoClientTakesAll(t *testing.T) {
	const piece = 64 << 10
	for name, c := range map[string]struct {
		take func(*Account, int64) error
		want []int // pieces for one client after the other, of 1,024
	}{
		"Take":      {(*Account).Take, []int{896, 112, 16}},
		"TakeShare": {(*Account).TakeShare, []int{768, 192, 48}},
	} {
		b := budgetOf(1024 * piece)
		var all []*Account
		for client, want := range c.want {
			before := len(all)
			for a := b.Open(); c.take(a.For(strconv.Itoa(client)), piece) == nil; a = b.Open() {
				all = append(all, a)
			}
			if got := len(all) - before; got != want {
				t.Errorf("%s: client %d got %d pieces, want %d", name, client, got, want)
			}
		}
		for _, a := range all {
			a.For("another").Close()
		}
		if b.Used() != 0 || len(b.owners.held) != 0 {
			t.Errorf("%s: %d bytes and the owners %v are left", name, b.Used(), b.owners.held)
		}
	}
}

func TestLargeRequestBesideAGreedyClient(t *testing.T) {
	b := budgetOf(64 << 20)
	for _, c := range []struct {
		client string
		mib    int64
		fits   bool
	}{{"greedy", 48, true}, {"greedy", 2, false}, {"", 2, false}, {"other", 13, false}, {"other", 12, true}} {
		if err := b.Open().For(c.client).Take(c.mib << 20); (err == nil) != c.fits {
			t.Errorf("%d MiB for %q: %v", c.mib, c.client, err)
		}
	}
}

func TestRequestThatNeverFits(t *testing.T) {
	b := budgetOf(64 << 20)
	if err := b.Open().TakeForRequest(49 << 20); !errors.Is(err, &wire.Error{Code: wire.CodeTooLarge}) {
		t.Errorf("at an idle node: got %v, want TOO_LARGE", err)
	}
	b.Add(40 << 20)
	if err := b.Open().TakeForRequest(10 << 20); !errors.As(err, new(*FullError)) {
		t.Errorf("at a busy node: got %v, want a FullError", err)
	}
}

func TestBudgetsShareTheTotal(t *testing.T) {
	const connections = 256 << 20
	m, sum := New(768<<20), int64(connections)
	m.Connections = func() int64 { return connections }
	for _, b := range m.Budgets() {
		for b.Open().Take(64<<10) == nil {
			sum += 64 << 10
		}
	}
	if sum != 448<<20 {
		t.Errorf("clients have got %d MiB, want 448", sum>>20)
	}
}
