package node

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"
)

// Stop drains and ends the node; see broker.Node.Stop.
func (n *Node) Stop(ctx context.Context) error {
	n.stopOnce.Do(func() {
		n.Draining.Store(true)
		n.Manager.Admin.Drain()
		n.Manager.LogAPI.Drain()
		n.Log.Info("stopping", zap.Int64("connections", n.Connections.Load()))
		n.Recorder.Stopping()
		n.Peers.Leave()
		draining, cancel := context.WithTimeout(ctx, n.Config().DrainTimeout)
		defer cancel()
		n.NATS.Stop(draining)
		n.Placer.HandOver(ctx)
		n.Server.Drain(draining)
		n.Kafka.AwaitRackReaders(draining)
		n.Kafka.AwaitMembers(draining)
		n.drainKafka(ctx, draining)
		_ = n.Peers.Count() // if it fails, the other nodes know as much as after a crash
		n.Disk.NoteShutdown()
		n.stopErr = n.close()
		n.Log.Info("stopped")
	})
	return n.stopErr
}

// minKafkaDrain is how long the last Kafka requests may take, if other clients have used up the drain timeout.
const minKafkaDrain = time.Second

// drainKafka closes the port, and then the Kafka connections. Kafka's protocol cannot send a client away, so the node
// answers for as long as it accepts connections.
func (n *Node) drainKafka(ctx, draining context.Context) {
	deadline, _ := draining.Deadline()
	ctx, cancel := context.WithTimeout(ctx, max(time.Until(deadline), min(minKafkaDrain, n.Config().DrainTimeout)))
	defer cancel()
	n.Port.Unlisten()
	n.Kafka.Drain(ctx)
}

// Abort ends the node without notice to clients or other nodes. A later Stop only returns the error of closing. If the
// node leads a partition with entries in flight, Abort takes up to partitionHeartbeat.
func (n *Node) Abort() {
	n.stopOnce.Do(func() { n.stopErr = errors.Join(n.Disconnect(), n.close()) })
}

// Disconnect is the quick first part of Abort, which must follow. It closes all listeners and connections, so that no
// client or node notices the rest of the shutdown.
func (n *Node) Disconnect() error {
	n.Peers.Disconnect()
	n.Port.Unlisten()
	n.NATS.Disconnect()
	n.Kafka.Disconnect()
	err := n.Server.StopLoops()
	n.Draining.Store(true)
	n.Manager.Disconnect()
	return err
}

// peersTime is how long a node that closes waits for the other nodes. Raft stops only after each entry is committed or
// its leader has stepped down. A follower with a full disk keeps the leader from both: it answers heartbeats, and takes
// no entries. Without its connections, the leader steps down within partitionHeartbeat.
const peersTime = time.Second

// close ends what open and listen started, in the opposite order. Fields are nil if Start did not get that far.
func (n *Node) close() error {
	n.Draining.Store(true)
	n.NATS.Stop(n.Ctx)
	n.cancel()
	if n.Clustered {
		defer time.AfterFunc(peersTime, n.Peers.Mux.Close).Stop()
	}
	var errs []error
	stopping, stopped := context.WithTimeout(context.Background(), 2*time.Second)
	errs = append(errs, n.Manager.StopHTTP(stopping))
	stopped()
	n.Port.Unlisten()
	n.Kafka.Drain(n.Ctx)
	errs = append(errs, n.Server.StopLoops())
	n.background.Wait()
	n.Requests.End()
	n.Server.StopReaders()
	errs = append(errs, n.Replicas.Close())
	n.Manager.StopTracing()
	if n.Catalog != nil {
		n.Catalog.Stop()
	}
	n.Peers.Stop()
	errs = append(errs, n.Disk.Close())
	n.Guard.Audit.Close()
	return errors.Join(errs...)
}
