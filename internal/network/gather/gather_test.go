package gather

import (
	"io"
	"net"
	"slices"
	"testing"
)

// socket records its writes.
type socket struct {
	net.Conn
	writes []string
}

func (s *socket) Write(b []byte) (int, error) {
	s.writes = append(s.writes, string(b))
	return len(b), nil
}

func TestWritesAreGathered(t *testing.T) {
	for limit, want := range map[int][]string{
		0: {"a", "bbccdd", "e"},
		4: {"a", "bbcc", "dd", "e"},
	} {
		below := new(socket)
		c := &Conn{Conn: below, Limit: limit}
		for _, step := range []string{"a", "hold", "bb", "cc", "dd", "flush", "e", "hold", "flush"} {
			var err error
			switch step {
			case "hold":
				c.Hold()
			case "flush":
				err = c.Flush()
			default:
				_, err = io.WriteString(c, step)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		if !slices.Equal(below.writes, want) {
			t.Errorf("limit %d: the writes are %q, want %q", limit, below.writes, want)
		}
	}
}
