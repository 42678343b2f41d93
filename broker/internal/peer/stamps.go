package peer

import (
	"context"
	"maps"
	"sync"
	"time"

	"go.uber.org/zap"
	"golang.org/x/time/rate"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/raft"
)

// Each node has a durable count that rises while it writes (disk.Starts). It sends the count to the other nodes as a
// "stamp", and they store it. If the node later starts with a lower count, it runs on an old copy (oldcopy.go).

const (
	// stampEvery is how often a node that writes to its logs raises its count and tells the others, and how often they
	// store it. So an older copy of its disk is recognised even after all nodes have lost their power.
	stampEvery = time.Second
	// announceEvery is how often the count goes into the catalog, for nodes that join later.
	announceEvery = time.Minute
	// sendStampTimeout is how long a node waits until the others have its stamp.
	sendStampTimeout = 250 * time.Millisecond
)

// stamps are the newest stamps that the other nodes have shown to this one.
type stamps struct {
	newRun chan struct{} // makes KeepStamps store them at once

	mu      sync.Mutex
	of      map[raft.ServerID]disk.Stamp
	version int // counts the changes
}

// stampNews is the request of askStamp.
type stampNews struct {
	Server raft.ServerID `json:"server"`
	Stamp  disk.Stamp    `json:"stamp"`
}

// note records the stamp of a server that has passed compareMemories.
func (s *stamps) note(server raft.ServerID, now disk.Stamp) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.of[server]
	if now.Count <= old.Count {
		return
	}
	s.of[server] = now
	s.version++
	if now.Run != old.Run {
		env.Signal(s.newRun)
	}
}

func (s *stamps) get(server raft.ServerID) disk.Stamp {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.of[server]
}

func (s *stamps) all() (_ map[raft.ServerID]disk.Stamp, version int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.of), s.version
}

func (s *stamps) answer(_ context.Context, news stampNews) (Nothing, error) {
	s.note(news.Server, news.Stamp)
	return Nothing{}, nil
}

// CountStart counts this start, and reads the stamps of the other nodes. Call it after Disk.Open.
func (ps *Peers) CountStart() (err error) {
	ps.starts, err = ps.disk.Data.CountStart(ps.run)
	if err != nil {
		return err
	}
	ps.Boot = ps.starts.Now().Count
	seen, err := ps.disk.Data.ReadPeers()
	if err != nil {
		ps.Log.Warn("this node may not notice if another one starts on an old copy of its data", zap.Error(err))
	}
	maps.Copy(ps.stamps.of, seen)
	return nil
}

// Upgrading reports whether an older build has used the data directory, and this build has not raised the count since.
// The node must be clustered.
func (ps *Peers) Upgrading() bool { return ps.starts.Upgrading() }

// KeepStamps stores the stamps of the other nodes, until the node stops.
func (ps *Peers) KeepStamps() {
	tick := time.NewTicker(stampEvery)
	defer tick.Stop()
	stored := 0
	rarely := rate.Sometimes{Interval: time.Minute}
	for running := true; running; {
		select {
		case <-tick.C:
		case <-ps.stamps.newRun:
		case <-ps.Ctx.Done():
			// Store the stamps one last time.
			running = false
		}
		seen, version := ps.stamps.all()
		if version == stored {
			continue
		}
		state := ps.Catalog.State()
		maps.DeleteFunc(seen, func(server raft.ServerID, _ disk.Stamp) bool { return hasLeft(state, server) })
		if err := ps.disk.Data.WritePeers(seen); err != nil {
			rarely.Do(func() {
				ps.Log.Info("the counts of the other nodes cannot be stored; the node keeps trying", zap.Error(err))
			})
			continue
		}
		stored = version
	}
}

// KeepCounting raises this node's count after it has written to a log, until the node stops.
func (ps *Peers) KeepCounting() {
	var counted time.Time
	for range ps.Every(stampEvery) {
		if last := ps.disk.SyncTimes.Last(); !last.Equal(counted) && ps.Count() == nil { // KeepAnnouncing logs failures
			counted = last
		}
	}
}

// Count raises this node's count and tells the other nodes, so that they refuse all earlier copies of its disk.
func (ps *Peers) Count() error {
	if !ps.Clustered || len(ps.Catalog.State().Nodes) < 2 {
		return nil // there is no other node that would notice
	}
	if err := ps.starts.Raise(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ps.Ctx, sendStampTimeout)
	defer cancel()
	servers := ps.LinkedServers()
	request := stampNews{Server: ps.Self, Stamp: ps.starts.Now()}
	for range AskAll[Nothing](ctx, ps, servers, askStamp, request) {
		// A node that misses the stamp gets it with its next connection.
	}
	return nil
}

// KeepAnnouncing records this node's count in the catalog, until the node stops.
func (ps *Peers) KeepAnnouncing() {
	for range ps.Every(announceEvery) {
		if len(ps.Catalog.State().Nodes) < 2 {
			continue
		}
		if err := ps.AnnounceCount(); err != nil && ps.Ctx.Err() == nil {
			ps.Log.Info(
				"this node's count of starts could not be raised: the cluster may not notice if a copy of the data that is made now is restored later", zap.Error(err))
		}
	}
}

// AnnounceCount raises this node's count, and stores it in the catalog.
func (ps *Peers) AnnounceCount() error {
	if err := ps.starts.Raise(); err != nil {
		return err
	}
	me := ps.Member()
	me.Boot = ps.starts.Now().Count
	ctx, cancel := context.WithTimeout(ps.Ctx, env.RequestTimeout)
	defer cancel()
	return ps.Catalog.Announce(ctx, me)
}
