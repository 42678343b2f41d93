//go:build sim

package natsport_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/env"
	. "github.com/tidewire/tidewire/broker/internal/nodetest"
)

func TestNATSBucketStaysReadableWhenSubjectsFillTheMemory(t *testing.T) {
	n := StartNode(t, t.TempDir(), ServeNATS, func(c *env.Config) { c.MemoryLimit = 64 << 20 })
	h := holderAt(t, n)
	h.create(n, `"max_msgs_per_subject":1,"allow_rollup_hdrs":true`)
	n.Memory.Index.Add(n.Memory.SubjectCeiling() - 40<<10)
	var keys uint64
	for ; h.try(fmt.Sprint("s.", keys), "v") == "" && keys < 500; keys++ {
		h.holds(keys + 1)
	}
	if refusal := h.try("s.new", "v"); !strings.Contains(refusal, "takes no new keys") {
		t.Fatalf("after %d keys: %q", keys, refusal)
	}
	h.do("s.0", "updated")
	h.holds(keys)
}
