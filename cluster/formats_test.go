package cluster

import (
	"errors"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/raft"
)

// Nothing new is written while one node is too old for it. Once the cluster uses it, no such node can return.
func TestOneOldNode(t *testing.T) {
	c, all := newTestCluster(t, 3, nil)
	announce := func(formats int) error {
		t.Helper()
		if err := all[1].Confirm(t.Context()); err != nil {
			t.Fatal(err)
		}
		node := *all[1].State().Nodes[2]
		node.Formats, node.Boot = formats, node.Boot+1
		_, err := all[1].propose(t.Context(), command{Op: opAnnounce, Member: &node})
		return err
	}
	if err := announce(FormatConsumers - 1); err != nil {
		t.Fatal(err)
	}
	before := c.same(all...)
	for _, m := range all {
		for what, err := range map[string]error{"AllRead": m.State().AllRead(FormatConsumers), "Use": m.Use(t.Context(), FormatConsumers), "Reads": m.State().Reads("n2:1", FormatConsumers)} {
			if !errors.Is(err, ErrUnsupported) || !strings.Contains(err.Error(), "node 2.1") || !strings.Contains(err.Error(), "(n2:1)") {
				t.Errorf("%s with an old node: %v", what, err)
			}
		}
		if err := errors.Join(m.State().AllRead(FormatConsumers-1), m.State().Reads("n1:1", FormatConsumers)); err != nil {
			t.Errorf("what all nodes read: %v", err)
		}
	}
	if now := c.same(all...); now.Index != before.Index {
		t.Error("a refused format changed the catalog")
	}

	if err := announce(commandFormat); err != nil {
		t.Fatal(err)
	}
	c.same(all...)
	for _, m := range all {
		if err := errors.Join(m.State().AllRead(FormatConsumers), m.Use(t.Context(), FormatConsumers)); err != nil {
			t.Error(err)
		}
	}
	now := c.same(all...)
	if !now.Uses(FormatConsumers) || now.Uses(commandFormat) || now.NextProducer != before.NextProducer {
		t.Errorf("after the first use: %+v", now)
	}
	if err := announce(FormatConsumers - 1); !errors.Is(err, raft.ErrRefused) {
		t.Errorf("a node that is too old for what the cluster uses: %v", err)
	}
	if err := announce(FormatConsumers); err != nil {
		t.Errorf("a node of the version before this one: %v", err)
	}
}
