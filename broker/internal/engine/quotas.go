package engine

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
)

// A quota limits what a set of clients uses in the whole cluster. Each node counts its own clients in a quota.Tab. This
// file adds the counts of all nodes up, and divides the limits among them. reserve.go enforces the limits on the number
// of streams and consumers.

// usageRequest asks a node what the clients of quotas use.
type usageRequest struct {
	Who   string `json:"who,omitempty"`   // the name of one quota; empty: all
	Names bool   `json:"names,omitempty"` // the answer includes Consumers and Making

	Seen quota.Seen `json:"seen,omitempty"` // the groups of users who have a quota
}

// usageReport is what a node knows of one quota.
type usageReport struct {
	quota.Report
	Streams   map[uint64]ledPartitions `json:"streams,omitempty"`   // by id, if the quota limits stored bytes
	Making    *quota.Making            `json:"making,omitempty"`    // the stream or consumer that is being created
	Consumers map[uint64][]string      `json:"consumers,omitempty"` // their names, by the Raft groups of the node's replicas
	Leads     []uint64                 `json:"leads,omitempty"`     // with Consumers: the Raft groups that the node leads
}

// ledPartitions is the number and the size of the partitions of a stream that one node leads.
type ledPartitions struct {
	Partitions int    `json:"partitions"`
	Bytes      uint64 `json:"bytes"`
}

// usageHere answers a usageRequest, by the names of the quotas.
func (en *Engine) usageHere(_ context.Context, r usageRequest) (map[string]usageReport, error) {
	en.Usage.Learn(r.Seen)
	reports := make(map[string]usageReport)
	for _, t := range en.Usage.Tabs() {
		if r.Who != "" && r.Who != t.Who {
			continue
		}
		report := usageReport{Report: en.Usage.Report(t, time.Now())}
		terms := t.Terms()
		if r.Names {
			// Read Making before the consumers. A consumer is in its partition before it leaves Making, so in this
			// order the report has it in at least one of the two.
			report.Making = t.Making.Load()
		}
		if r.Names && terms.Limits[auth.Consumers] > 0 {
			report.Consumers, report.Leads = en.consumersOf(terms)
		}
		if terms.Limits[auth.StoredBytes] > 0 {
			report.Streams = en.storedOf(t)
		}
		reports[t.Who] = report
	}
	return reports, nil
}

// consumersOf returns the names of the local consumers that a client of a quota may use, in each replica of this node.
// It also returns the Raft groups that the node leads.
func (en *Engine) consumersOf(terms *quota.Terms) (names map[uint64][]string, leads []uint64) {
	may := en.guard.AnyOf(terms.Principals)
	names = make(map[uint64][]string)
	for _, p := range en.replicas.Partitions.All() {
		if p.Gone.Load() {
			continue
		}
		if p.Leads() {
			leads = append(leads, p.Group)
		}
		for _, s := range consume.Of(p).States("") {
			if s.Definition != 0 { // countedNames finds it in the catalog
				continue
			}
			// A filter can be wider than the stream.
			if may(auth.Read, s.Config.Filters) || may(auth.Read, p.Stream().AllSubjects()) {
				names[p.Group] = append(names[p.Group], s.Name)
			}
		}
	}
	return names, leads
}

// streamsOf returns the names of the streams that a client of a quota has the permission to create.
func (en *Engine) streamsOf(terms *quota.Terms) (names []string) {
	may := en.guard.AnyOf(terms.Principals)
	for _, st := range en.Catalog.State().Living() {
		if may(auth.CreateStream, st.AllSubjects()) {
			names = append(names, st.Name)
		}
	}
	return names
}

// writable caches the result of writableBy. It is valid for these terms and this version of the streams.
type writable struct {
	terms   *quota.Terms
	version uint64 // catalog.State.MapVersion
	streams map[uint64]bool
}

// writableBy returns the ids of the streams that a client of a quota may publish to. The caller must not change the map.
func (en *Engine) writableBy(t *quota.Tab) map[uint64]bool {
	state := en.Catalog.State()
	terms := t.Terms()
	if value, ok := en.writables.Load(t.Who); ok {
		if cached := value.(writable); cached.terms == terms && cached.version == state.MapVersion {
			return cached.streams
		}
	}
	streams := make(map[uint64]bool)
	for id, st := range state.Streams {
		if en.guard.Rules().AnyPublishes(terms.Principals, st.AllSubjects()) {
			streams[id] = true
		}
	}
	en.writables.Store(t.Who, writable{terms: terms, version: state.MapVersion, streams: streams})
	return streams
}

// storedOf returns the partitions that this node leads in each stream to which a client of the quota may publish.
func (en *Engine) storedOf(t *quota.Tab) map[uint64]ledPartitions {
	streams := en.writableBy(t)
	found := make(map[uint64]ledPartitions)
	for _, p := range en.replicas.Partitions.All() {
		if id := p.Stream().ID; streams[id] && !p.Gone.Load() && p.Leads() {
			found[id] = ledPartitions{Partitions: found[id].Partitions + 1, Bytes: found[id].Bytes + uint64(p.Bytes())}
		}
	}
	return found
}

// askUsage returns the reports of the nodes that answer, by their numbers.
func (en *Engine) askUsage(ctx context.Context, r usageRequest, within time.Duration) map[uint64]map[string]usageReport {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	r.Seen = en.Usage.Seen()
	all := make(map[uint64]map[string]usageReport)
	all[en.Identity.Node], _ = en.usageHere(ctx, r)
	for a := range peer.AskAll[map[string]usageReport](ctx, en.peers, en.peers.LinkedServers(), peer.AskUsage, r) {
		if a.Err == nil {
			all[a.Node] = a.Reply
		}
	}
	return all
}

const (
	// shareEvery is how often the nodes divide the rates and the storage of the quotas again. Each node asks all
	// others, so a large cluster waits longer: sharePerNode for each node.
	shareEvery   = 200 * time.Millisecond
	sharePerNode = 20 * time.Millisecond
	// reportLasts is for how many rounds the last report of a node counts. Then the others take its share.
	reportLasts = 10
)

// ShareQuotas periodically divides the rates and the storage of the quotas, and the rate limits of streams, among the
// nodes. It runs until the node stops.
func (en *Engine) ShareQuotas() {
	type aged struct {
		reports map[string]usageReport
		round   int
	}
	last := make(map[uint64]aged)    // the latest reports, by node
	sizes := make(map[uint64]uint64) // the latest bytes, by stream
	round := 0
	var lastShared time.Time
	segmentsLimited := false
	demand := make(demands)
	for range en.Every(shareEvery) {
		state := en.Catalog.State()
		segmentsLimited = en.limitSegments(state, segmentsLimited)
		largeCluster := len(state.Nodes) > int(shareEvery/sharePerNode)
		if largeCluster && time.Since(lastShared) < time.Duration(len(state.Nodes))*sharePerNode {
			continue
		}
		lastShared = time.Now()
		if en.hasRates(state) {
			en.shareRates(demand)
		}
		if len(en.Usage.Tabs()) == 0 {
			continue
		}
		round++
		fresh := en.askUsage(en.Ctx, usageRequest{}, shareEvery)
		for node, reports := range fresh {
			last[node] = aged{reports: reports, round: round}
		}
		for _, t := range en.Usage.Tabs() {
			var others []quota.Report
			for node, a := range last {
				if node != en.Identity.Node && round-a.round < reportLasts {
					others = append(others, a.reports[t.Who].Report)
				}
			}
			var stored uint64
			if t.Terms().Limits[auth.StoredBytes] > 0 {
				for id := range en.writableBy(t) {
					sizes[id] = sizeOf(state.Streams[id], sizes[id], t.Who, fresh)
					stored += sizes[id]
				}
			}
			t.Share(others, stored, time.Now())
		}
		maps.DeleteFunc(sizes, func(id, _ uint64) bool { return state.Streams[id] == nil })
	}
}

// leastSegment is the smallest limit of limitSegments. Each new segment costs several syncs.
const leastSegment = 1 << 20

// limitSegments makes the segments of a quota's partitions so small that one segment of each adds up to an eighth of
// its limit of stored bytes. That is needed because retention and compaction free only sealed segments, and a full
// quota lets nobody write enough to seal the next one. It reports whether it has set limits; hadLimits is its previous
// result.
func (en *Engine) limitSegments(state *catalog.State, hadLimits bool) bool {
	limits := make(map[uint64]uint64) // by stream
	for _, t := range en.Usage.Tabs() {
		maxStored := t.Terms().Limits[auth.StoredBytes]
		if maxStored == 0 {
			continue
		}
		streams := en.writableBy(t)
		partitions := 0
		for id := range streams {
			if st := state.Streams[id]; st != nil {
				partitions += len(st.Partitions)
			}
		}
		perPartition := maxStored / 8 / uint64(max(partitions, 1))
		limit := max(perPartition/leastSegment, 1) * leastSegment // rounded down, but not to 0
		for id := range streams {
			limits[id] = min(limit, cmp.Or(limits[id], limit))
		}
	}
	if hadLimits || len(limits) > 0 {
		for _, p := range en.replicas.Partitions.All() {
			p.Raft.Log().LimitSegments(int64(limits[p.Stream().ID]))
		}
	}
	return len(limits) > 0
}

// sizeOf returns the bytes of a stream, from the reports of its leaders. It relies on before, the previous result,
// while a partition has no leader or two, and while the stream is deleted.
func sizeOf(st *catalog.Stream, before uint64, who string, reports map[uint64]map[string]usageReport) uint64 {
	if st == nil {
		return 0
	}
	var all ledPartitions
	for _, r := range reports {
		l := r[who].Streams[st.ID]
		all.Partitions += l.Partitions
		all.Bytes += l.Bytes
	}
	switch {
	case all.Partitions < len(st.Partitions):
		// A partition is missing from the sum. Taking the sum alone would free quota that is still in use.
		return max(before, all.Bytes)
	case all.Partitions > len(st.Partitions):
		// A deposed leader has reported too, so the sum counts a partition twice.
		return before
	}
	return all.Bytes
}

// Use is what the clients of a quota use in the cluster. For connections and subscriptions, it has the highest number
// at any one node.
type Use struct {
	Used    auth.Amounts
	Reached []auth.Limit
}

// Uses asks all nodes what the clients of the quotas use. It returns that by the names of the quotas.
func (en *Engine) Uses(ctx context.Context) map[string]Use {
	reports := en.askUsage(ctx, usageRequest{Names: true}, peer.StatusTime)
	uses := make(map[string]Use)
	for _, t := range en.Usage.Tabs() {
		var u Use
		for _, of := range reports {
			r := of[t.Who]
			for l, n := range r.Used {
				isRate := auth.Limit(l) < auth.Connections
				if isRate { // rates add up; of all other amounts, the highest counts
					n += u.Used[l]
				}
				u.Used[l] = max(u.Used[l], n)
			}
			u.Reached = append(u.Reached, r.Reached...)
		}
		slices.Sort(u.Reached)
		u.Reached = slices.Compact(u.Reached)
		u.Used[auth.Streams] = uint64(len(en.countedNames(t, auth.Streams, reports)))
		u.Used[auth.Consumers] = uint64(len(en.countedNames(t, auth.Consumers, reports)))
		u.Used[auth.StoredBytes] = reports[en.Identity.Node][t.Who].Stored
		uses[t.Who] = u
	}
	return uses
}

// countedNames returns the names of the streams or consumers that count for a quota.
func (en *Engine) countedNames(t *quota.Tab, l auth.Limit, reports map[uint64]map[string]usageReport) (names []string) {
	if l == auth.Streams {
		return en.streamsOf(t.Terms())
	}
	names = consumersIn(reports, t.Who)
	state := en.Catalog.State()
	may := en.guard.AnyOf(t.Terms().Principals)
	if t.Terms().Limits[auth.Consumers] == 0 {
		return names
	}
	for c := range state.Consumers.All {
		if may(auth.Read, c.Config.Filters) {
			names = append(names, c.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// consumersIn returns the names of a quota's consumers. Followers may still have one that was removed, so their reports
// count only if no leader has answered.
func consumersIn(reports map[uint64]map[string]usageReport, who string) (names []string) {
	leaders := make(map[uint64][]uint64) // nodes, by group
	for node, of := range reports {
		for _, group := range of[who].Leads {
			leaders[group] = append(leaders[group], node)
		}
	}
	for node, of := range reports {
		for group, some := range of[who].Consumers {
			if len(leaders[group]) == 0 || slices.Contains(leaders[group], node) {
				names = append(names, some...)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
