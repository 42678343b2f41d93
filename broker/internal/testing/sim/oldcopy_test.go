//go:build sim

package sim

import (
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/internal/text/explain"
)

// restoreOldCopy copies the disk of the running or stopped victim, and returns to that copy soon or the next time. The
// node restarts a few times after its refusal, and then the operator replaces it.
//
// The contract excludes an old copy that reaches only nodes which cannot know better. So the fault needs a node that
// has stored a later stamp of the victim, and partitions the victim from all others until its first refusal.
func (r *trial) restoreOldCopy(*machine) {
	m := r.victim
	if m.replace || r.keepCut != nil {
		return // the victim has lost its disk already
	}
	if r.oldCopy == nil {
		r.say("  the disk of %d is copied", m.id)
		pick(func() {}, func() {}, m.cutPower, func() { m.repair(); m.stop() })()
		r.oldCopy = new(m.disk.Snapshot())
		if m.start(); pick(true, false) {
			return
		}
		time.Sleep(rand.N(5 * time.Second))
	}
	unaware := r.unawareOfCopy()
	if len(unaware) == len(r.machines)-1 {
		return
	}
	r.say("  %d returns to the copy; %d nodes cannot know", m.id, len(unaware))
	r.counts["old copies"]++
	m.cutPower()
	m.disk.Restore(*r.oldCopy)
	refusals, restarts := 0, rand.N(4)
	r.keepCut = func() {
		for _, o := range unaware {
			if refusals == 0 && !m.replace {
				r.net.Cut(m.ip, o.ip)
				r.net.Cut(o.ip, m.ip)
			}
		}
	}
	r.keepCut()
	m.mayExit = func(err error) bool {
		if env.ErrorID(err) != explain.ClusterRefused || m.replace {
			return isDiskError(err)
		}
		if m.disk.OnStep != nil {
			return true // a failing disk cannot store the refusal
		}
		if refusals++; refusals > restarts {
			m.loseDisk()
		}
		for _, o := range unaware {
			r.net.Reconnect(m.ip, o.ip)
		}
		return true
	}
	r.finally(func() {
		if !m.replace {
			r.fail("oldcopy", "node %d runs on an old copy", m.id)
		}
	})
	m.start()
}

// unawareOfCopy returns the other machines whose disks have no stamp of the victim that is later than the copy.
func (r *trial) unawareOfCopy() (unaware []*machine) {
	copied := must(strconv.ParseUint(string(r.oldCopy.files.ReadFile(disk.StartsFile)[:20]), 10, 64))
	victim := env.Identity{Node: uint64(r.victim.id), Incarnation: 1}
	for _, m := range r.machines {
		synced := disk.Dir{Fs: m.disk.Files().Image(0)}
		if seen, _ := synced.ReadPeers(); m != r.victim && seen[victim.Server()].Count <= copied {
			unaware = append(unaware, m)
		}
	}
	return unaware
}
