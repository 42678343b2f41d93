package definitions

import (
	"errors"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

func TestLimitOfProvisionalConsumers(t *testing.T) {
	table, none := new(Table), Streams{Living: slices.Values([]Stream(nil))}
	for count := 1; count <= MaxProvisional+1; count++ {
		var err error
		table, err = table.Apply(&Change{Edits: []Edit{table.Edit("n", &Consumer{Provisional: true})}}, none)
		if refused := errors.Is(err, &wire.Error{Code: wire.CodeLimit}); refused != (count > MaxProvisional) {
			t.Fatalf("consumer %d: %v", count, err)
		}
	}
}
