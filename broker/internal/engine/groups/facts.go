package groups

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/failures"
	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/engine/coordinator"
	"github.com/tidewire/tidewire/internal/diagnose"
)

// Facts describes the Kafka groups that read streams, for the findings. Only the coordinator has any.
func (gs *Groups) Facts() (all []diagnose.KafkaGroup) {
	var members [][]coordinator.Member
	_ = gs.coordinate(func(t *tenure, now time.Time) error {
		for name := range t.Names() {
			for _, key := range t.Keys(name) {
				g := diagnose.KafkaGroup{Name: name}
				if m, began, deadline := t.Awaited(key); m != nil {
					g.Awaited = failures.Shown(nameMember(m))
					g.Waited = now.Sub(began)
					g.Left = max(deadline.Sub(now), 0)
				}
				if id, m, heard := t.Silent(key, now.Add(-diagnose.LongSilence)); m != nil {
					g.SilentID = id
					g.Silent = failures.Shown(nameMember(m))
					g.SilentFor = now.Sub(heard)
					g.Session = m.Session
				}
				all = append(all, g)
				members = append(members, t.Describe(key).Members)
			}
		}
		return nil
	})
	for i := range all {
		var topics, hosts, ids []string
		for _, m := range members[i] {
			topics = append(topics, m.Topics...)
			hosts = append(hosts, strings.TrimPrefix(m.Host, "/"))
			ids = append(ids, m.ClientID)
		}
		slices.Sort(hosts)
		all[i].Streams = slices.Collect(maps.Values(gs.idsOf(topics)))
		all[i].Hosts = slices.Compact(hosts)
		all[i].Applications = diagnose.ApplicationsOf(ids)
	}
	all = slices.DeleteFunc(all, func(g diagnose.KafkaGroup) bool { return len(g.Streams) == 0 })
	slices.SortFunc(all, func(a, b diagnose.KafkaGroup) int { return cmp.Compare(a.Name, b.Name) })
	return all
}

func nameMember(m *coordinator.JoinRequest) string {
	return cmp.Or(m.Instance, m.ClientID) + " at " + strings.TrimPrefix(m.Host, "/")
}

// countExit counts a member that has left a Kafka group. Teams can have groups with the same name, so it counts under
// the first of its topics, which decides who sees it.
func (gs *Groups) countExit(name string, m *coordinator.JoinRequest, reason string) {
	f := failures.Exit(0, name, nameMember(m), reason)
	for _, topic := range m.Topics {
		if st := gs.Catalog.State().Stream(topic); st != nil {
			f.Stream = st.ID
			break
		}
	}
	f.Protocol = roster.Kafka
	f.Session = m.Session
	gs.Failures.Add(f)
}
