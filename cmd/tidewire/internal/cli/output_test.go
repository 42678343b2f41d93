//go:build !race

package cli

import (
	"strings"
	"testing"
	"time"
)

func TestPace(t *testing.T) {
	for _, x := range []struct {
		done, total int64
		took        time.Duration
		want        string
	}{
		{0, 0, 7 * time.Second, ", 7s"},
		{25, 100, 10 * time.Second, ", 10s, 30s left"},
		{25, 100, time.Second, ", 1s"},
		{100, 100, 10 * time.Second, ", 10s"},
		{0, 100, 10 * time.Second, ", 10s"},
		{200, 100, 10 * time.Second, ", 10s"},
	} {
		if got := timeText(x.done, x.total, x.took); got != x.want {
			t.Errorf("%d of %d after %v: %q, want %q", x.done, x.total, x.took, got, x.want)
		}
	}
}

// Escapes count toward the width of a column, and colour does not.
func TestTableEscapes(t *testing.T) {
	var out strings.Builder
	a := &App{Out: &SafeOutput{w: &out}, OutColor: true}
	a.Table([][]string{{"a\n\x1b", "1"}, {a.Bad("b\t"), "2"}})
	if want := `a\n\x1b  1` + "\n\x1b[31m" + `b\t` + "\x1b[0m      2\n"; out.String() != want {
		t.Errorf("got %q, want %q", out.String(), want)
	}
}
