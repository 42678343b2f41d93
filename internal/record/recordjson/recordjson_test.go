package recordjson

import (
	"bytes"
	"strings"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestLargeValueIsNoLongerThanInBase64(t *testing.T) {
	const large = wire.MaxBatch + 2 // a multiple of 3
	for _, tc := range []struct {
		unit     string
		size     int
		encoding string
	}{
		{"\x00", wire.MaxBatch, "utf8"},
		{"\x00", large, "base64"},
		{"a\"", large, "base64"},
		{"ab\"", large, "utf8"},
		{"ab\n", large, "utf8"},
		{"ab\xff", large, "base64"},
	} {
		value := []byte(strings.Repeat(tc.unit, tc.size/len(tc.unit)))
		line := string(AppendWith(nil, &client.Record{Subject: "s", Value: value}, time.Now(), nil))
		if !strings.HasSuffix(line, `"encoding":"`+tc.encoding+"\"}\n") {
			t.Errorf("%d bytes of %q end with %q, want %s", tc.size, tc.unit, line[len(line)-30:], tc.encoding)
		}
		if m, err := parse(line); err != nil || !bytes.Equal(m.Value, value) {
			t.Errorf("%d bytes of %q come back as %d: %v", tc.size, tc.unit, len(m.Value), err)
		}
	}
}
