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

// Facts describes the Kafka groups that read streams, for `tidewire why`. Only the coordinator returns any.
func (gs *Groups) Facts() (all []diagnose.KafkaGroup) {
	var members [][]coordinator.Member // of each group in all
	_ = gs.coordinate(func(t *tenure, now time.Time) error {
		for name := range t.Names() {
			for _, key := range t.Keys(name) {
				g := diagnose.KafkaGroup{Name: name}
				if m, began, deadline := t.Awaited(key); m != nil { // a rebalance waits for this member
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

// nameMember returns a name for people: the member's instance id or client id, and its host.
func nameMember(m *coordinator.JoinRequest) string {
	return cmp.Or(m.Instance, m.ClientID) + " at " + strings.TrimPrefix(m.Host, "/")
}

// countExit counts a member that has left a Kafka group. Teams can have groups with the same name, so the count belongs
// to the first of the member's topics that exists. That stream decides who may see it.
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
