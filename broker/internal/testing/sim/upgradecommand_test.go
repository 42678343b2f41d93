//go:build sim

package sim

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func upgradeCluster(ctx context.Context, c *grpc.ClientConn) error {
	_, err := adminv1.NewUpgradeServiceClient(c).UpgradeCluster(ctx, &adminv1.UpgradeClusterRequest{})
	return err
}

// checkUpgraded checks whether the running nodes may write the newest format, and whether their disks keep older builds out.
func (w *world) checkUpgraded(want bool) {
	w.t.Helper()
	for _, m := range w.machines {
		if m.node() == nil {
			continue
		}
		err, identity := m.node().UseFormat(catalog.FormatUpgrade), m.disk.Files().Image(0).ReadFile(disk.IdentityFile)
		if (err == nil) != want || bytes.Contains(identity, []byte(`"format": 3`)) != want {
			w.t.Errorf("node %d: error %v with %s, want upgraded: %t", m.id, err, identity, want)
		}
		if err != nil && !strings.Contains(err.Error(), "`tidewire cluster upgrade`") {
			w.t.Errorf("node %d does not name the command: %v", m.id, err)
		}
	}
}

func (w *world) refusesUpgrade(why string) {
	w.t.Helper()
	if err := w.admin(w.machines[0], upgradeCluster); err == nil || !strings.Contains(err.Error(), why) {
		w.t.Errorf("the upgrade: %v, want %q", err, why)
	}
	w.checkUpgraded(false)
}

func TestUpgradeNeedsTheCommand(t *testing.T) {
	w := newUpgradedCluster(t, 3)
	check, last := w.storeRecords(3), w.machines[2]
	replace := func(m *machine) {
		m.loseDisk()
		m.start()
		w.await("replacement", time.Minute, w.complete)
	}
	last.poseAsOld()
	w.refusesUpgrade("node 3.1: its version of Tidewire is too old")
	w.configure = func(_ *machine, c *env.Config) { c.MaxFormat = catalog.FormatUpgrade - 1 }
	last.restart()
	w.refusesUpgrade("cluster.max-format of node 3")
	w.configure = nil
	last.restart()
	last.stop()
	w.refusesUpgrade("node 3 does not answer")
	replace(last)
	replace(w.machines[0])
	w.boot(1)
	w.checkUpgraded(false)

	w.ok(w.admin(last, upgradeCluster), "upgrade")
	w.checkUpgraded(true)
	last.stop()
	w.ok(w.admin(w.machines[0], upgradeCluster), "a repetition")
	replace(last)
	for _, m := range w.machines {
		m.cutPower()
	}
	w.heal()
	w.await("restart", time.Minute, w.complete)
	w.checkUpgraded(true)
	check()
}

// A lone node keeps its format when it loses the setting, and when it grows into a cluster.
func TestFormatOfNewNode(t *testing.T) {
	const held = catalog.FormatUpgrade - 1
	for _, limit := range []int{0, catalog.NewestFormat, held} {
		t.Run(fmt.Sprint(limit), func(t *testing.T) {
			w := newWorld(t)
			w.configure = func(_ *machine, c *env.Config) { c.Secret, c.MaxFormat = "", limit }
			w.boot(1)
			w.checkUpgraded(limit != held)
			w.configure = nil
			w.machines[0].restart()
			w.boot(2)
			w.checkUpgraded(limit != held)
		})
	}
}

func TestCrashInUpgrade(t *testing.T) {
	atEveryStep(t, func(p *crashPoint) {
		p.upgraded = true
		p.boot(3)
		check, m := p.storeRecords(3), p.machines[0]
		p.interrupt(m, func() { _ = p.admin(m, upgradeCluster) })
		p.checkUpgraded(p.leadersCatalog().Uses(catalog.FormatUpgrade))
		p.ok(p.admin(m, upgradeCluster), "a repetition")
		p.checkUpgraded(true)
		check()
	})
}
