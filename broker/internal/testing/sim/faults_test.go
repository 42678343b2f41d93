//go:build sim

package sim

import (
	"bytes"
	"context"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/testing/crashfs"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// faults are what can happen to a machine. Each lasts until world.heal.
var faults = map[string]func(*trial, *machine){
	// Processes.
	"kill":       func(_ *trial, m *machine) { m.kill() },
	"power":      func(_ *trial, m *machine) { m.cutPower() },
	"stop":       func(_ *trial, m *machine) { m.repair(); m.stop() },
	"away":       func(_ *trial, m *machine) { m.cutPower(); time.Sleep(20 * time.Second) }, // retention passes the node
	"freeze":     func(_ *trial, m *machine) { m.pause(true) },
	"stutter":    func(_ *trial, m *machine) { m.stutter(somePeriod(), m.pause) },
	"midstep":    (*trial).crashInRareStep,
	"checkpoint": (*trial).crashInCheckpoint,
	"blackout":   (*trial).blackout,
	"clock":      func(_ *trial, m *machine) { m.jump = plusMinus(pick(2*time.Second, time.Minute)) },

	// The network.
	"isolate":   func(_ *trial, m *machine) { m.isolate() },
	"oneway":    (*trial).cutOneWay,
	"clientcut": (*trial).cutClients,
	"firewall":  (*trial).blockClients,
	"reset":     (*trial).resetConnections,
	"slownet": func(r *trial, _ *machine) {
		r.net.SetLink(Link{r.link.Delay, 80 * time.Millisecond, LAN.BytesPerSecond})
	},
	"narrownet":  func(r *trial, _ *machine) { r.net.SetLink(Link{r.link.Delay, LAN.Jitter, 200_000}) },
	"farnode":    func(_ *trial, m *machine) { m.setRoutes(Link{75 * time.Millisecond, LAN.Jitter, LAN.BytesPerSecond}) },
	"narrownode": func(r *trial, m *machine) { m.setRoutes(Link{r.link.Delay, LAN.Jitter, 4 << 10 << rand.N(5)}) },
	"resetone":   func(r *trial, m *machine) { r.net.resetOne(m.ip) },

	// Disks.
	"slowdisk":   func(_ *trial, m *machine) { m.disk.SyncTime = pick(200*time.Millisecond, 800*time.Millisecond) },
	"fewiops":    func(_ *trial, m *machine) { m.disk.IOPS = 20 },
	"narrowdisk": func(_ *trial, m *machine) { m.disk.BytesPerSecond = 2 << 20 },
	"hungdisk":   func(_ *trial, m *machine) { m.disk.Hung = true },
	"stalls":     func(_ *trial, m *machine) { m.stutter(somePeriod(), m.hangDisk) },
	"fulldisk":   func(_ *trial, m *machine) { m.disk.Fill(minFree * 3 / 4) },
	"nospace":    func(_ *trial, m *machine) { m.disk.Fill(0) },
	"eio":        func(_ *trial, m *machine) { m.disk.OnStep = func(crashfs.Op, string) error { return syscall.EIO } },

	// The loss of synced data. It hits only the victim, because the promises allow one bad disk.
	"wipe":    (*trial).wipeVictim,
	"flip":    (*trial).corruptVictim,
	"badwal":  (*trial).corruptWAL,
	"oldcopy": (*trial).restoreOldCopy,

	// Corruption on any machine.
	"corrupt":    func(r *trial, m *machine) { r.corrupt(m); m.start() },
	"corruptall": func(r *trial, _ *machine) { r.corrupt(r.machines...) },

	// Operators.
	"move":      (*trial).moveReplicas,
	"transfer":  (*trial).transferLeadership,
	"drain":     (*trial).drain,
	"autopilot": (*trial).switchAutopilot,
	"upgrade":   (*trial).allowNewestFormat,
}

// somePeriod returns the period of a fault that comes and goes.
func somePeriod() time.Duration { return 500*time.Millisecond + rand.N(3*time.Second) }

// endingFaults end the process of a node.
var endingFaults = []string{"kill", "power", "stop"}

// someFaults chooses the faults of a seed. With few kinds, each comes often.
func (r *trial) someFaults() []string {
	names := r.possible(namesOf(faults))
	names = append(sample(names, 2+rand.N(8)), pick("power", "blackout", "isolate"))
	if r.largestValue >= largeValueBytes {
		names = append(names, "blackout") // only this shows whether the rare large writes are synced
	}
	return names
}

func (r *trial) blackout(*machine) {
	for _, m := range r.machines {
		m.cutPower()
	}
}

// crashInRareStep crashes a machine in a change of its disk that is no append. A crash at a random time seldom hits one.
func (r *trial) crashInRareStep(m *machine) {
	m.crashAtStep(1+rand.N(20), pick(true, false))
	count := m.disk.OnStep
	m.disk.OnStep = func(op crashfs.Op, name string) error {
		if (strings.HasSuffix(name, ".seg") || isWAL(name)) && (op == crashfs.OpWrite || op == crashfs.OpSync) {
			return nil
		}
		return count(op, name)
	}
	m.start()
}

func (r *trial) cutOneWay(m *machine) {
	to := r.machines[(m.id+rand.N(len(r.machines)-1))%len(r.machines)]
	r.say("  to %d", to.id)
	r.net.Cut(m.ip, to.ip)
}

func (r *trial) cutClients(m *machine) {
	for _, c := range r.clients {
		cut := pick(route{m.ip, c.IP}, route{c.IP, m.ip})
		r.net.Cut(cut.from, cut.to)
	}
}

// blockClients partitions a machine from all clients. If that lasts, its connections time out, as with TCP keepalive.
func (r *trial) blockClients(m *machine) {
	for _, c := range r.clients {
		r.net.Cut(m.ip, c.IP)
		r.net.Cut(c.IP, m.ip)
	}
	time.AfterFunc(10*time.Second, func() {
		defer r.net.lock()()
		for _, c := range r.net.conns {
			if c.host.IP == m.ip && slices.Contains(r.clients, c.peer.host) && r.net.cut[c.in.route] {
				c.in.failed = syscall.ETIMEDOUT
				c.in.wakeLocked()
			}
		}
	})
}

func (r *trial) resetConnections(m *machine) {
	if m.run != nil {
		m.run.host.Reset()
	}
}

// resetOne breaks one connection between an address and another host, and leaves the others.
func (n *Network) resetOne(ip netip.Addr) {
	defer n.lock()()
	for _, i := range rand.Perm(len(n.conns)) {
		if c := n.conns[i]; c.host.IP == ip && c.peer.host != c.host && !c.closed {
			c.resetLocked()
			return
		}
	}
}

// setRoutes sets the links between a machine and all others.
func (m *machine) setRoutes(l Link) {
	for _, other := range m.w.machines {
		m.w.net.SetRoute(m.ip, other.ip, l)
	}
}

func (r *trial) wipeVictim(*machine) {
	if !r.victim.replace {
		r.say("  it hits %d", r.victim.id)
		r.victim.loseDisk()
	}
}

func (r *trial) corruptVictim(*machine) {
	r.victim.cutPower()
	r.victim.flipBit()
	r.victim.start()
}

// flipBit corrupts a random record of a workload, and reports whether there was one. It spares the end of a segment,
// where corruption looks like a torn write.
func (m *machine) flipBit() bool {
	m.emptyWAL()
	files := m.disk.Files()
	names := files.Files()
	for _, name := range sample(names, len(names)) {
		b := files.ReadFile(name)
		from := rand.N(len(b) + 1)
		at := bytes.Index(b[from:], []byte("xxxx"))
		if strings.HasPrefix(name, "partitions/") && at >= 0 && bytes.Count(b[from+at:], []byte(" xx")) > 8 {
			b[from+at] ^= 1 << rand.N(8)
			files.WriteFile(name, b)
			m.w.say("  it hits %d: %s at %d", m.id, name, from+at)
			return true
		}
	}
	return false
}

// operate has an operator call the admin API of any node. The call may fail.
func (r *trial) operate(call func(context.Context, *grpc.ClientConn) error) {
	r.goWriter("the operator", func() { r.say("  the operator gets: %v", r.admin(pick(r.machines...), call)) })
}

func (r *trial) moveReplicas(m *machine) {
	n := m.node()
	if n == nil {
		return
	}
	var moves []catalog.Move
	for _, st := range n.Catalog.State().Streams {
		for _, p := range st.Partitions {
			if to := rand.Perm(len(r.machines)); p.Target == nil && rand.N(2) == 0 {
				var target []uint64
				for _, i := range to[:min(max(r.replicas, int(st.Replicas)), len(to))] {
					target = append(target, uint64(i+1))
				}
				moves = append(moves, catalog.Move{Group: p.Group, Target: target})
			}
		}
	}
	r.goWriter("a move", func() { r.say("  moves %v: %v", moves, n.Catalog.MoveReplicas(r.load, moves)) })
}

func (r *trial) transferLeadership(m *machine) {
	r.operate(func(ctx context.Context, c *grpc.ClientConn) error {
		request := &adminv1.TransferLeadershipRequest{From: uint64(m.id)}
		_, err := adminv1.NewClusterServiceClient(c).TransferLeadership(ctx, request)
		return err
	})
}

func (r *trial) drain(m *machine) {
	r.operate(func(ctx context.Context, c *grpc.ClientConn) error {
		api := adminv1.NewClusterServiceClient(c)
		_, _ = api.DrainNode(ctx, &adminv1.DrainNodeRequest{Node: uint64(m.id)})
		time.Sleep(rand.N(4 * time.Second))
		_, err := api.UndrainNode(ctx, &adminv1.UndrainNodeRequest{Node: uint64(m.id)})
		return err
	})
}

func (r *trial) switchAutopilot(*machine) {
	r.operate(func(ctx context.Context, c *grpc.ClientConn) error {
		request := &adminv1.SetAutopilotRequest{Mode: pick("on", "on", "off")}
		_, err := adminv1.NewAutopilotServiceClient(c).SetAutopilot(ctx, request)
		return err
	})
}

// allowNewestFormat removes cluster.max-format, and restarts the running nodes one after the other.
func (r *trial) allowNewestFormat(*machine) {
	if !r.holdsFloor {
		return
	}
	r.holdsFloor = false
	for _, m := range r.machines {
		if m.node() != nil {
			m.kill()
			m.start()
			time.Sleep(rand.N(time.Second))
		}
	}
}
