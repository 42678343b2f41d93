package protocol

import (
	"bytes"
	"testing"
)

// The node writes the destination into a line of the protocol.
func FuzzTraceOf(f *testing.F) {
	for _, dest := range []string{"a.b", "a b", "a\nb", "a.*", "", TraceDisabled} {
		f.Add(WithHeader(WithHeader(nil, TraceDest, dest), TraceOnly, "true"))
	}
	f.Fuzz(func(t *testing.T, head []byte) {
		dest, dryRun := TraceOf(head)
		if dryRun && !bytes.Contains(head, []byte(TraceOnly)) {
			t.Fatal("a dry run without its header")
		}
		var o Operation
		if _, err := Parse([]byte("PUB "+dest+" 0\r\n\r\n"), &o); dest != "" && (err != nil || string(o.Subject) != dest) {
			t.Fatalf("%q is read as %q, %v", dest, o.Subject, err)
		}
	})
}
