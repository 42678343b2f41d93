// Package diagnose finds what is wrong with a cluster, and what helps, for tidewire why and tidewire top.
//
// Take asks the admin API for a Snapshot, and changes nothing. Resolve and Why do no I/O: the same snapshot always gives the same Report.
// The limits by which they judge are the constants in node.go, stream.go and consumer.go.
package diagnose

import (
	"slices"
	"time"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Snapshot is the state of a cluster at one moment, from which why and top work.
type Snapshot struct {
	Now       time.Time // by the clock of the node that was asked
	From      string    // the address at which it was asked
	Problems  []*adminv1.Problem
	Nodes     []*Node
	Streams   []*Stream
	Deleted   []*adminv1.Stream
	Consumers []*adminv1.Consumer

	Named      map[string]*Stream
	unanswered bool // some partitions did not answer, so consumers may be missing
}

// Node is a member of the cluster, with what it does at present.
type Node struct {
	*adminv1.Member
	Activity *adminv1.NodeActivity // nil: the node does not answer, or runs an older version
}

// Stream is a stream, with its traffic and its consumers.
type Stream struct {
	*adminv1.Stream
	Activity  *adminv1.StreamActivity
	Consumers []*adminv1.Consumer
}

// NewSnapshot joins the answers of the admin API. It leaves out a stream that was created or deleted between them.
func NewSnapshot(c *adminv1.Cluster, activity *adminv1.GetActivityResponse, streams []*adminv1.Stream, consumers []*adminv1.Consumer) *Snapshot {
	s := &Snapshot{Now: activity.Time.AsTime(), Problems: c.ProblemDetails, Consumers: consumers, Named: make(map[string]*Stream)}
	for _, m := range c.Nodes {
		n := &Node{Member: m}
		if i := slices.IndexFunc(activity.Nodes, func(a *adminv1.NodeActivity) bool { return a.Node == m.Id }); i >= 0 {
			n.Activity = activity.Nodes[i]
		}
		s.Nodes = append(s.Nodes, n)
	}
	active := make(map[string]*adminv1.StreamActivity)
	for _, a := range activity.Streams {
		active[a.Name] = a
	}
	for _, st := range streams {
		if st.DeleteTime != nil {
			s.Deleted = append(s.Deleted, st)
		} else if a := active[st.Name]; a != nil {
			s.Named[st.Name] = &Stream{Stream: st, Activity: a}
			s.Streams = append(s.Streams, s.Named[st.Name])
		}
	}
	for _, c := range consumers {
		for _, st := range s.streamsOf(c) {
			st.Consumers = append(st.Consumers, c)
		}
	}
	return s
}

// streamsOf returns the streams that a consumer reads.
func (s *Snapshot) streamsOf(c *adminv1.Consumer) (all []*Stream) {
	for _, name := range c.Streams {
		if st := s.Named[name]; st != nil {
			all = append(all, st)
		}
	}
	return all
}

// nodesOf returns the nodes with replicas of a stream.
func (s *Snapshot) nodesOf(st *Stream) []*Node {
	return slices.DeleteFunc(slices.Clone(s.Nodes), func(n *Node) bool { return !slices.Contains(st.Activity.Nodes, n.Id) })
}

// Lag is the age of the oldest record that a consumer has not finished.
func (s *Snapshot) Lag(c *adminv1.Consumer) time.Duration {
	if c.Lag.GetOldest() == nil {
		return 0
	}
	return max(s.Now.Sub(c.Lag.Oldest.AsTime()), 0)
}

// Addresses returns the addresses of the nodes, those that answer first.
func (s *Snapshot) Addresses() (all []string) {
	for _, reachable := range []bool{true, false} {
		for _, n := range s.Nodes {
			if n.Reachable == reachable {
				all = append(all, n.Address)
			}
		}
	}
	return all
}
