package records

import (
	"io"
	"strings"
	"testing"
	"testing/iotest"
)

// A program that writes a line and waits has its line read. The error stands for a read that would block.
func TestLineIsNotDelayed(t *testing.T) {
	for in, want := range map[string]string{
		"\n":                        "\n",
		"a\n":                       "a\n",
		"a\r\n":                     "a\r\n",
		"\ufeffa\n":                 "a\n",
		"\xff\xfe\n\x00a\x00\n\x00": "\na\n",
		"\xfe\xff\x00a\x00\n":       "a\n",
	} {
		pipe := io.MultiReader(iotest.OneByteReader(strings.NewReader(in)), iotest.ErrReader(iotest.ErrTimeout))
		if got, _ := io.ReadAll(inUTF8(pipe)); string(got) != want {
			t.Errorf("%q: got %q, want %q", in, got, want)
		}
	}
}
