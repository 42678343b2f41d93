//go:build sim

package nats_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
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

// A follower has no index, but needs one when it takes over.
func TestSubjectsOfFollowersCount(t *testing.T) {
	nodes := StartCluster(t, 3, ServeNATS)
	h := holderAt(t, nodes[0])
	h.create(nodes[0], `"max_msgs_per_subject":1,"num_replicas":3`)
	const keys, each = 20, int64(replica.IndexedKeyBytes + len("s.10"))
	for _, n := range nodes {
		n.Memory.BucketSubjects.Add(n.Memory.SubjectCeiling() - keys*each)
	}
	for i := range keys {
		h.do(fmt.Sprint("s.", 10+i), "v")
	}
	for _, n := range nodes {
		Eventually(t, "each replica counts the subjects", func() bool { return n.Memory.Subjects() == n.Memory.SubjectCeiling() })
	}
	h.do("$JS.API.STREAM.CREATE.other", `{"name":"other","max_msgs_per_subject":1,"num_replicas":3}`)
	for _, subject := range []string{"s.a", "other"} {
		if refusal := h.try(subject, "v"); !strings.Contains(refusal, "takes no new keys") {
			t.Errorf("the new key %s: %q", subject, refusal)
		}
	}
	h.do("s.10", "updated")
	h.do("$JS.API.STREAM.DELETE.s", "")
	Eventually(t, "a deleted bucket makes room", func() bool { return h.try("other", "v") == "" })
}
