package client

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

// Workers in other languages compute the id and the tag of a result from the document, and must get the same.
func TestResultIsAsDocumented(t *testing.T) {
	doc, err := os.ReadFile("../../docs/protocol.md")
	if err != nil {
		t.Fatal(err)
	}
	in := Input{Source: wire.Source{Consumer: "workers", Stream: 5, Generation: 300}, Offset: 41, Stored: 1767225600000}
	m := in.Result(0, Message{Subject: "orders"})
	row := fmt.Sprintf("| `%s` | `%x` | `0x%016x` |", m.ID, wire.IDOf(m.ID), m.Origin.Tag)
	if !strings.Contains(string(doc), row) {
		t.Errorf("the document lacks %q", row)
	}
}
