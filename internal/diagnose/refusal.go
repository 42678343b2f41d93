package diagnose

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/prose"
)

// Refusal is a request that a node has refused recently, in a protocol whose answers have no room for the reason.
type Refusal struct {
	Door  string        `json:"door"`
	Name  string        `json:"name,omitempty"` // what the client says about itself
	User  string        `json:"user,omitempty"`
	Host  string        `json:"host"`
	Code  string        `json:"code"`  // what the client was told
	Words string        `json:"words"` // the reason for the last refusal
	Count uint64        `json:"count"` // refusals of this client with this code
	Ago   time.Duration `json:"ago"`   // since the last one

	MissingTopic string `json:"missing_topic,omitempty"` // the topic that the client expected the node to create
}

// examineRefusals reports the refusals of all nodes, the newest first. Any client can cause one, so it is a note.
func (s *Snapshot) examineRefusals(found *Findings) {
	type atNode struct {
		Refusal
		node uint64
	}
	var all []atNode
	for _, n := range s.Nodes {
		for _, r := range n.Refusals {
			all = append(all, atNode{r, n.Id})
		}
	}
	slices.SortStableFunc(all, func(a, b atNode) int { return int(a.Ago.Milliseconds() - b.Ago.Milliseconds()) })
	for _, r := range all {
		who := fmt.Sprintf("%s client %q at %s", r.Door, r.Name, r.Host)
		if r.User != "" {
			who += fmt.Sprintf(" (user %s)", r.User)
		}
		if topic := r.MissingTopic; topic != "" {
			found.add(levelNote, "topic-missing", "cluster", "The %s asked node %d for the missing topic %s, last %s ago.", who, r.node, topic, prose.Span(r.Ago)).
				because("%s", r.Words).
				do("To create it:", "stream", "create", topic, "--subject", topic)
			continue
		}
		found.add(levelNote, "client-refused", "cluster", "Node %d has refused %s of the %s with %s, last %s ago.", r.node, prose.Plural(r.Count, "request"), who, r.Code, prose.Span(r.Ago)).
			because("%s", r.Words).
			do("Correct that. To see whether the client is still connected:", "client", "ls", "--door", r.Door, "--node", r.node)
	}
}
