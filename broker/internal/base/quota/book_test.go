package quota

import (
	"fmt"
	"testing"

	"github.com/tidewire/tidewire/internal/auth"
)

// A gateway holds its meter without a connection, so the book may forget that meter.
func TestMetersAreBounded(t *testing.T) {
	var b Book
	held, connected := b.Meter("corp:ann,corp:group:web"), b.Meter("corp:bob,corp:group:web")
	if _, err := connected.Open(auth.Connections); err != nil {
		t.Fatal(err)
	}
	for i := range 10 * spareMeters {
		b.Meter(fmt.Sprint("corp:job", i))
	}
	if len(b.meters) > spareMeters+1 {
		t.Errorf("the book has %d meters", len(b.meters))
	}
	b.Set([]auth.Quota{{Who: "corp:group:web", Limits: auth.Amounts{auth.Connections: 1}}}, nil, 1)
	if _, err := held.Open(auth.Connections); err == nil {
		t.Error("a later quota does not hold for a forgotten meter, or does not count an earlier connection")
	}
}
