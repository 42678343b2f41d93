package imports

import (
	"encoding/hex"
	"errors"
	"reflect"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/proto/wire"
)

// Clusters store these bytes, and later commands must continue from them.
func TestStoredBytes(t *testing.T) {
	c := newCluster(t, 1, "a")
	c.pub([]string{"a k 1", "", "a k 2"})
	has, _ := c.streams["a"].Import(t.Context(), 0, wire.Source{Import: wire.IDOf("pub id"), Subject: "a"})
	const want = "010b9556e90b9556e9df4571cd36f9cc3f632ae0bc000100"
	if got := hex.EncodeToString(has.Digest); got != want || has.Finished != 4 {
		t.Errorf("finished %d, digest %s", has.Finished, got)
	}
}

func largestCheckpoint() checkpoint {
	c := checkpoint{line: 1<<42 - 1, before: 1, hash: 2, first: 3}
	for i := range uint32(2 * maxLayouts) {
		c.layouts = c.layouts.with(1<<41+uint64(i), wire.MaxPartitions-2*maxLayouts+i)
	}
	return c
}

func TestLargestCheckpointFits(t *testing.T) {
	c := largestCheckpoint()
	p := c.encode()
	if got, ok := decodeCheckpoint(p); !ok || !reflect.DeepEqual(got, c) || len(p.Digest) > wire.MaxDigest {
		t.Errorf("%d bytes decode to %+v, %t", len(p.Digest), got, ok)
	}
}

func TestForeignProgressIsRefused(t *testing.T) {
	at := func(line uint64, all ...layout) client.Imported {
		return client.Imported{ImportProgress: (&checkpoint{line: line, layouts: all}).encode()}
	}
	for name, partitions := range map[string][]client.Imported{
		"another format":      {{Finished: 7, Digest: []byte("of an application")}},
		"too many partitions": {at(7, layout{0, 2})},
		"different layouts":   {at(7, layout{0, 1}), at(9, layout{0, 2})},
	} {
		if _, err := new(plan).learn(partitions); !errors.Is(err, ErrUnreadable) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func FuzzCheckpoint(f *testing.F) {
	c := largestCheckpoint()
	f.Add(c.encode().Finished, c.encode().Digest)
	f.Fuzz(func(t *testing.T, finished uint64, digest []byte) {
		c, ok := decodeCheckpoint(client.ImportProgress{Finished: finished, Digest: digest})
		if !ok {
			return
		}
		if again, _ := decodeCheckpoint(c.encode()); !reflect.DeepEqual(again, c) || c.layouts.at(1) == 0 {
			t.Errorf("%+v came back as %+v", c, again)
		}
	})
}
