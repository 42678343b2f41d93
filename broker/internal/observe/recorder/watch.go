package recorder

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/internal/timeline"
	"github.com/tidewire/tidewire/internal/timeline/actor"
	"github.com/tidewire/tidewire/raft"
)

// Watch adds the events that this node observes: elections, lost nodes, clients, and changed settings.
// It runs until the node stops.
func (r *Recorder) Watch() {
	for range r.Every(watchEvery) {
		r.watchElections()
		r.watchLinks(time.Now())
		r.watchClients()
		if r.settingsMu.TryLock() { // a reload notes its own changes
			r.compareSettingsLocked("")
			r.settingsMu.Unlock()
		}
	}
}

// firstTerm is the term of the first leader of a Raft group.
const firstTerm = 2

// watchElections adds one event for all partitions that this node has begun to lead. A node that is alone has no elections.
func (r *Recorder) watchElections() {
	if len(r.Catalog.State().Nodes) < 2 {
		return
	}
	terms := make(map[uint64]uint64, len(r.terms))
	elected := func(group, term uint64) bool {
		terms[group] = term
		return term > firstTerm && term != r.terms[group]
	}
	e := timeline.Event{Kind: timeline.LeaderElected, Node: r.Identity.Node}
	partitions := 0
	for _, p := range r.replicas.Partitions.All() {
		if term := p.LedTerm(); term != 0 && elected(p.Group, term) {
			partitions++
			if !e.HasStream(p.Stream().ID) && len(e.Streams) < timeline.MostStreams {
				e.Streams = append(e.Streams, streamOf(p.Stream()))
			}
		}
	}
	if g := r.Catalog.Group(); g.IsLeader() && elected(catalog.CatalogGroup, uint64(g.Term())) {
		r.Timeline.Add(timeline.Event{Kind: timeline.LeaderElected, Node: r.Identity.Node, Detail: "of the catalog"})
	}
	r.terms = terms
	if partitions > 0 {
		slices.SortFunc(e.Streams, func(a, b timeline.Stream) int { return strings.Compare(a.Name, b.Name) })
		e.Detail = "of " + prose.Plural(partitions, "partition")
		r.Timeline.Add(e)
	}
}

// missesUntilLost is in how many checks in a row another node must be silent before that is an event. One is not enough:
// after a pause of this process, all other nodes seem silent.
const missesUntilLost = 3

// watchLinks adds an event when this node stops hearing another one, and when it hears it again.
func (r *Recorder) watchLinks(now time.Time) {
	before := r.missed
	r.missed = make(map[raft.ServerID]int, len(before))
	for _, l := range r.peers.Links() {
		e := timeline.Event{Node: env.NumberIn(l.To), SeenBy: []uint64{r.Identity.Node}}
		missed, known := before[l.To]
		switch {
		case l.Up && now.Sub(l.Heard) < peer.HeardWithin:
			r.missed[l.To] = 0
			if missed >= missesUntilLost {
				e.Kind = timeline.NodeBack
				r.Timeline.Add(e)
			}
		case known:
			// Only a node that has been heard before can be lost. A node that was never heard gets no count.
			r.missed[l.To] = missed + 1
			if missed+1 == missesUntilLost && !r.Draining.Load() {
				e.Kind = timeline.NodeLost
				e.Time = l.Heard.Add(peer.HeardWithin / 2) // when its next ping was due
				r.Timeline.Add(e)
			}
		}
	}
}

// watchClients adds the clients that have come or left. Those that a stopping node sends away have not left by themselves.
func (r *Recorder) watchClients() {
	state := r.Catalog.State()
	for _, v := range r.Clients.Visitors.News() {
		e := timeline.Event{Kind: timeline.ClientCame, Time: v.Time, Client: v.Client, SeenBy: []uint64{r.Identity.Node}}
		if v.Left {
			e.Kind = timeline.ClientLeft
		}
		for _, u := range v.Uses {
			for _, st := range streamsOfUse(state, u) {
				if !e.HasStream(st.ID) && len(e.Streams) < timeline.MostStreams {
					e.Streams = append(e.Streams, streamOf(st))
				}
			}
			if u.Kind == roster.Publish {
				e.Publishes = true
			} else {
				e.Reads = true
			}
		}
		if !r.Draining.Load() {
			r.Timeline.Add(e)
		}
	}
}

// streamsOfUse returns the streams that a client uses: the one that it names, or those that overlap its subject.
func streamsOfUse(state *catalog.State, u roster.Use) (all []*catalog.Stream) {
	if st := state.Stream(u.Stream); st != nil {
		return []*catalog.Stream{st}
	}
	for _, st := range state.Living() {
		if u.Stream == "" && u.Subject != "" && definitions.Overlap([]string{u.Subject}, st.Subjects) {
			all = append(all, st)
		}
	}
	return all
}

// Stopping notes that the node begins to shut down, and tells the others without waiting for them.
func (r *Recorder) Stopping() {
	r.Timeline.Add(timeline.Event{Kind: timeline.NodeStopped, Node: r.Identity.Node})
	r.Requests.Go(func() { r.Exchange(r.Ctx) })
}

// compareSettingsLocked adds an event if the node's settings differ from those that it has last seen.
func (r *Recorder) compareSettingsLocked(user string) {
	cfg := r.Config()
	if cfg == r.compared || cfg.Settings == nil {
		return
	}
	now := make(map[string]string)
	for _, s := range cfg.Settings.Settings() {
		if !s.Secret {
			now[s.Key] = s.Value
		}
	}
	// Only settings that both sides have are compared, because another version of the node has other settings.
	before, after := maps.Clone(r.run.Settings), maps.Clone(now)
	maps.DeleteFunc(before, func(key, _ string) bool {
		_, has := after[key]
		return !has
	})
	maps.DeleteFunc(after, func(key, _ string) bool {
		_, has := before[key]
		return !has
	})
	if changes := timeline.Differences(before, after); len(changes) > 0 {
		r.Timeline.Add(timeline.Event{Kind: timeline.SettingsChanged, User: user, Node: r.Identity.Node, Changes: changes})
	}
	r.run.Settings = now
	r.compared = cfg
}

// Settings returns the node's settings for the admin API, or nil. A reload through them is an event with its user.
func (r *Recorder) Settings() api.Settings {
	if s := r.Config().Settings; s != nil {
		return recordedSettings{source: s, recorder: r}
	}
	return nil
}

// recordedSettings wraps the node's settings, so that a reload adds an event with the user who asked for it.
type recordedSettings struct {
	source   api.Settings
	recorder *Recorder
}

func (s recordedSettings) Settings() []api.Setting { return s.source.Settings() }

func (s recordedSettings) Reload(ctx context.Context) (changed, needRestart []string, err error) {
	s.recorder.settingsMu.Lock()
	defer s.recorder.settingsMu.Unlock()
	defer s.recorder.compareSettingsLocked(actor.Of(ctx))
	return s.source.Reload(ctx)
}
