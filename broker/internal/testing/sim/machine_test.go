//go:build sim

package sim

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/internal/testing/crashfs"
)

const (
	clientPort = ":7420"
	natsPort   = ":4222"
	minFree    = 256 << 10

	clusterSecret = "a secret of the tests"
)

// machine runs one node. It has an address, a disk and a clock.
type machine struct {
	w    *world
	id   int
	ip   netip.Addr
	disk *Disk
	run  *process // nil while the node is down

	// The wall clock is ahead by skew and jump, and gains drift each second. Timers do not use it.
	skew, jump, drift time.Duration

	repairs   int  // counts the calls of repair
	staysDown bool // start does nothing
	replace   bool // start with --replace
	// catalogTorn is set when the node finds that the last write to its catalog is torn.
	catalogTorn bool
	// mayExit accepts an error with which the node exits. The node then restarts, as under a service manager.
	mayExit func(error) bool
}

// process is one run of a node.
type process struct {
	host   *Host
	node   *node.Node // nil until the node has started
	cancel context.CancelFunc
	*Threads
}

// addMachine adds a machine with an empty disk, and does not start it.
func (w *world) addMachine() *machine {
	id := len(w.machines) + 1
	m := &machine{w: w, id: id, ip: netip.AddrFrom4([4]byte{127, 0, 0, byte(id)}), disk: NewDisk(), mayExit: isDiskError}
	m.repair()
	w.machines = append(w.machines, m)
	return m
}

func isDiskError(err error) bool {
	return errors.Is(err, syscall.EIO) || errors.Is(err, syscall.ENOSPC)
}

func (m *machine) address() string { return m.ip.String() + clientPort }

// node returns the running node, or nil.
func (m *machine) node() *node.Node {
	if m.run == nil {
		return nil
	}
	return m.run.node
}

func (m *machine) started() error {
	if m.node() == nil {
		return fmt.Errorf("node %d has not started", m.id)
	}
	return nil
}

func (m *machine) now() time.Time {
	return time.Now().Add(m.skew + m.jump + m.drift*(time.Since(m.w.began)/time.Second))
}

// repair ends the faults of the process, the disk and the clock.
func (m *machine) repair() {
	m.disk.SyncTime, m.disk.IOPS, m.disk.Hung, m.disk.OnStep, m.jump = m.w.syncTime, 3000, false, nil, 0
	m.disk.BytesPerSecond = 0
	m.disk.Unfill()
	m.pause(false)
	m.repairs++
}

// pause stops or continues the process, as SIGSTOP and SIGCONT do.
func (m *machine) pause(paused bool) {
	if m.run != nil {
		m.run.Pause(paused)
	}
}

func (m *machine) hangDisk(hung bool) { m.disk.Hung = hung }

// stutter turns a fault on for the first half of each period, until repair.
func (m *machine) stutter(period time.Duration, fault func(on bool)) {
	before := m.repairs
	go func() {
		for on := true; m.repairs == before && m.w.ctx.Err() == nil; on = !on {
			fault(on)
			time.Sleep(period / 2)
		}
	}()
}

// start starts the node unless it runs, and does not wait for it.
func (m *machine) start() {
	if m.run != nil || m.staysDown || m.w.ctx.Err() != nil {
		return
	}
	m.w.say("start %d", m.id)
	ctx, cancel := context.WithCancel(context.Background())
	p := &process{host: m.w.net.Boot(m.ip, m.disk), cancel: cancel, Threads: NewThreads()}
	m.run = p
	cfg := m.config(p)
	p.Go(func() {
		defer os.RemoveAll(cfg.DataDir) // the crash has copied it
		var err error
		if p.node, err = node.Start(ctx, p.host, cfg, env.Version); err != nil {
			m.exit(p, err)
			return
		}
		<-ctx.Done()
		p.node.Abort()
	})
}

func (m *machine) config(p *process) env.Config {
	cfg := env.Config{
		Address: m.address(), NATSAddress: m.ip.String() + natsPort, KafkaEnabled: true,
		Secret: clusterSecret, Join: m.w.addresses(clientPort, m),
		DataDir: m.disk.Dir(), SegmentBytes: 16 << 10, PoolBytes: 128 << 10, MinFree: minFree,
		MemoryLimit: 256 << 20, MaxConnections: 500, KeepInterval: 2 * time.Second, AutopilotDownAfter: 5 * time.Second,
		Clock: m.now, Logger: m.logger(p), Fatal: func(err error) { m.exit(p, err) },
	}
	if m.replace {
		cfg.Replace = m.id
	}
	if m.w.configure != nil {
		m.w.configure(m, &cfg)
	}
	return cfg
}

// exit handles an error that ends a process.
func (m *machine) exit(p *process, err error) {
	if m.run != p {
		return
	}
	m.w.say("  node %d exits: %v", m.id, err)
	m.kill()
	if m.mayExit(err) {
		time.AfterFunc(2*time.Second, m.start)
	} else {
		m.w.fail("exit", "node %d: %v", m.id, err)
	}
}

func (m *machine) kill()     { m.crash(false) }
func (m *machine) cutPower() { m.crash(true) }

// crash ends the node at once. Its goroutines continue without the disk and the network, until Abort has ended them.
func (m *machine) crash(powerOff bool) {
	p := m.run
	if p != nil || powerOff {
		m.disk.Crash(powerOff)
	}
	if p != nil {
		m.run = nil
		p.host.End(powerOff)
		p.Pause(false)
		p.cancel()
	}
}

// crashAtStep crashes the machine before the nth change of its disk from now. The result reports whether that happened.
func (m *machine) crashAtStep(n int, powerOff bool) (crashed func() bool) {
	filling := "" // the blocks that fill a file of the WAL count as one step
	m.disk.OnStep = func(op crashfs.Op, name string) error {
		if op == crashfs.OpWrite && name == filling && isWAL(name) {
			return nil
		}
		if filling = ""; op == crashfs.OpWrite {
			filling = name
		}
		if n--; n == 0 {
			m.w.say("  node %d crashes before %s %s", m.id, op, name)
			m.crash(powerOff)
		}
		return nil
	}
	return func() bool { return n <= 0 }
}

// stopTime is how long a node with a healthy disk may take to stop.
const stopTime = 20 * time.Second

// stop stops the node as SIGTERM does.
func (m *machine) stop() {
	if n := m.node(); n != nil {
		late := time.AfterFunc(stopTime, func() {
			m.w.fail("stop", "node %d has not stopped after %v", m.id, stopTime)
			m.kill()
		})
		_ = n.Stop(context.Background())
		late.Stop()
	}
	m.kill()
}

// isolate partitions the node from the other nodes. Clients still reach it.
func (m *machine) isolate() {
	for _, o := range m.w.machines {
		if o != m {
			m.w.net.Cut(m.ip, o.ip)
			m.w.net.Cut(o.ip, m.ip)
		}
	}
}

// loseDisk gives the machine an empty disk. The next start replaces the node.
func (m *machine) loseDisk() {
	m.cutPower()
	m.disk.Wipe()
	m.replace = true
}

// logger returns the node log. It has the same level without the flag -log, so that the node does the same.
// A panic from which the node recovers fails the run.
func (m *machine) logger(p *process) *zap.Logger {
	from := zapcore.InvalidLevel
	if *printLogs != "" {
		from = must(zapcore.ParseLevel(*printLogs))
	}
	cfg := zap.NewDevelopmentEncoderConfig()
	cfg.EncodeTime = func(t time.Time, e zapcore.PrimitiveArrayEncoder) {
		e.AppendString(fmt.Sprintf("%10.4f n%d", t.Sub(m.w.began).Seconds(), m.id))
	}
	core := zapcore.NewCore(zapcore.NewConsoleEncoder(cfg), zapcore.AddSync(os.Stdout), zapcore.DebugLevel)
	return zap.New(logCore{core, func(e zapcore.Entry) bool {
		if m.run == p && strings.HasPrefix(e.Message, "panic ") {
			m.w.fail("panic", "node %d: %s", m.id, e.Message)
			return true
		}
		if e.LoggerName == "catalog" && e.Message == "a torn tail was cut" {
			m.catalogTorn = true
		}
		return m.run == p && e.Level >= from
	}})
}

// logCore writes the entries that prints accepts, without changing the course of the run.
type logCore struct {
	zapcore.Core
	prints func(zapcore.Entry) bool
}

func (c logCore) With(fields []zapcore.Field) zapcore.Core {
	return logCore{c.Core.With(fields), c.prints}
}

func (c logCore) Check(e zapcore.Entry, checked *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	return checked.AddCore(e, c)
}

func (c logCore) Write(e zapcore.Entry, fields []zapcore.Field) (err error) {
	if c.prints(e) {
		preserveRandomState(func() { err = c.Core.Write(e, fields) })
	}
	return err
}
