package catalog

import (
	"encoding/json"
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

func TestOnlyUpgradeBeginsItsFormat(t *testing.T) {
	c, all := newTestCluster(t, 1, nil)
	m, ctx := all[0], t.Context()
	for what, err := range map[string]error{
		"AllRead":    m.State().AllRead(FormatUpgrade),
		"Use":        m.Use(ctx, FormatUpgrade),
		"the leader": m.forwarded(ctx, []byte(`{"format":21,"op":"lease-producers"}`)),
	} {
		if !errors.Is(err, ErrUnsupported) || !strings.Contains(err.Error(), "`tidewire cluster upgrade`") {
			t.Errorf("%s: %v", what, err)
		}
	}
	err := errors.Join(m.Use(ctx, FormatDelays), m.Upgrade(ctx, CheckOnly()))
	if s := c.same(all...); err != nil || s.Format != FormatDelays || s.EarlierFormat != 0 || s.Rollback().Allowed != FormatStarts {
		t.Fatalf("before the upgrade: %+v, %v", s, err)
	}
	err = m.Upgrade(ctx)
	if s := m.State(); err != nil || s.AllRead(FormatUpgrade) != nil || len(s.Rollback().To) > 0 || !s.Uses(FormatDelays) || s.Uses(FormatPauses) {
		t.Fatalf("after the upgrade: %+v, %v", s, err)
	}
	if err := m.Use(ctx, FormatPauses); err != nil {
		t.Fatal(err)
	}

	snapshot, err := json.Marshal(m.State())
	restored, calls := newMachine(nil, nil), 0
	restored.upgraded = func() { calls++ }
	err = errors.Join(err, restored.Restore(snapshot), restored.Restore(snapshot))
	if s := restored.state.Load(); err != nil || calls != 1 || !s.Uses(FormatUpgrade) || !s.Uses(FormatPauses) || s.Uses(FormatStarts) {
		t.Errorf("from a snapshot, with %d calls of upgraded: %+v, %v", calls, s, err)
	}
}
