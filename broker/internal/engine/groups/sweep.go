package groups

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
)

// The catalog has a record for each Kafka group, which lists the streams with its offsets (store.go). The offsets are
// in the partitions, and can appear or vanish without the coordinator. In a sweep, the coordinator asks all partitions
// for their consumers, corrects the records, and deletes the groups that have expired.

const (
	// sweepEvery is how often the coordinator compares its records with the partitions, unless groups expire sooner.
	sweepEvery = 10 * time.Minute
	// sweepAgain is the time until the next sweep while a stream has not answered any sweep.
	sweepAgain = 5 * time.Second
	// sweepsPerExpiry is how many sweeps there are within Config.KafkaGroupExpiry, at least.
	sweepsPerExpiry = 10
	// expiriesAtOnce is how many groups the coordinator deletes at a time.
	expiriesAtOnce = 32
)

// expiryIdentity is the identity of an expiry in the audit log.
var expiryIdentity = &auth.Identity{Name: "kafka.group-expiry", Method: "expiry"}

// sweepTime returns the time between two sweeps.
func (gs *Groups) sweepTime() time.Duration {
	return min(cmp.Or(gs.Config().KafkaGroupExpiry/sweepsPerExpiry, sweepEvery), sweepEvery)
}

// Sweep keeps the records of Kafka groups complete, and deletes expired groups, until the node stops.
func (gs *Groups) Sweep() {
	for range gs.Every(time.Second) {
		due := false
		_ = gs.coordinate(func(t *tenure, now time.Time) error {
			if latest := now.Add(gs.sweepTime()); latest.Before(t.nextSweep) { // the setting has changed
				t.nextSweep = latest
			}
			due = !now.Before(t.nextSweep)
			if due {
				t.nextSweep = now.Add(gs.sweepTime())
			}
			return nil
		})
		if due {
			gs.expire(gs.reconcile(gs.Ctx, ""))
		}
	}
}

// noteUse postpones the expiry of a group. It rounds the time up, so that most commits need no write to the catalog.
func (gs *Groups) noteUse(t *tenure, name string) {
	r := t.records[name]
	clock := gs.Config().Clock()
	if r != nil && r.Until != 0 && r.Until < clock.UnixMilli() {
		t.markChanged(name).Until = clock.Add(gs.sweepTime()).UnixMilli()
	}
}

// noteStream records that a group has offsets in a stream. If that is new, the time until its expiry begins again.
func (t *tenure) noteStream(name string, stream uint64, owner string) {
	if r := t.records[name]; r != nil {
		has, known := r.Streams[stream]
		getsOwner := has == "" && owner != ""
		if known && !getsOwner {
			return
		}
	}
	r := t.markChanged(name)
	r.Streams[stream] = owner
	r.Until = 0
}

// unsweptName is the name of a special record. Its Streams are those that have not answered any sweep, so they may have
// groups that lack a record. It exists from the first sweep on. Streams that are created later need no sweep, because
// each first commit adds its stream to the record of its group.
const unsweptName = "/unswept"

// swept reports whether all Kafka groups with offsets in a stream have it in their records.
func (t *tenure) swept(stream uint64) bool {
	r := t.records[unsweptName]
	if r == nil {
		return false
	}
	_, unswept := r.Streams[stream]
	return !unswept
}

// sweptAll reports whether the records are complete for all streams.
func (t *tenure) sweptAll() bool {
	return t.records[unsweptName] != nil && len(t.records[unsweptName].Streams) == 0
}

// noteSweep records a sweep. silent has the streams that have not answered it.
func (t *tenure) noteSweep(now time.Time, silent map[uint64]bool) {
	unswept := make(map[uint64]string)
	for id := range silent {
		if !t.swept(id) {
			unswept[id] = ""
			t.nextSweep = now.Add(sweepAgain)
		}
	}
	t.markChanged(unsweptName).Streams = unswept
}

// storedName is what the partitions have under one name.
type storedName struct {
	streams map[uint64]*catalog.Stream // with a consumer of that name
	kafka   []uint64                   // those of them with offsets of Kafka clients
	used    bool                       // by a native member, a mirror or a restore
	wide    bool                       // a consumer that is not in the catalog has filters that reach other streams
}

// byName summarizes the states of consumers by their names.
func byName(found []consume.State) map[string]storedName {
	names := make(map[string]storedName)
	for i := range found {
		s := &found[i]
		n := names[found[i].Name]
		if n.streams == nil {
			n.streams = make(map[uint64]*catalog.Stream)
		}
		n.streams[s.Stream.ID] = s.Stream
		if s.Kafka {
			n.kafka = append(n.kafka, s.Stream.ID)
		}
		closed := s.Stream.Restoring || s.Stream.ReadOnly != nil
		n.used = n.used || !s.Kafka || closed
		reachesBeyond := s.Definition == 0 && !env.CoversFilters(s.Stream.AllSubjects(), s.Config.Filters)
		n.wide = n.wide || reachesBeyond
		names[s.Name] = n
	}
	return names
}

// reconcile makes the record of a name, or all for "", agree with the partitions. They can differ, because offsets also
// come from old data and backups, and operators remove them. It returns the streams of the groups that may expire, by
// name: only Kafka clients use these groups, and all their partitions have answered.
func (gs *Groups) reconcile(ctx context.Context, name string) (unused map[string]map[uint64]*catalog.Stream) {
	began := time.Now()
	found, silent := gs.consumers.Groups(ctx, name)
	names := byName(found)
	unanswered := make(map[uint64]bool)
	for _, p := range silent {
		unanswered[p.Stream.ID] = true
	}
	unused = make(map[string]map[uint64]*catalog.Stream)
	_ = gs.coordinate(func(t *tenure, now time.Time) error {
		if t.began.After(began) { // the answers may lack what the last coordinator has stored
			return nil
		}
		if name == "" {
			t.noteSweep(now, unanswered)
		}
		// First add what the partitions have and the records lack.
		for name, n := range names {
			for _, id := range n.kafka {
				t.noteStream(name, id, "")
			}
			if n.wide && t.records[name] == nil {
				t.markChanged(name)
			}
		}
		// Then remove what the records have and the partitions lack.
		for name, r := range t.recordsOf(name) {
			n := names[name]
			complete := true
			for id := range r.Streams {
				if unanswered[id] {
					complete = false
				} else if n.streams[id] == nil && r.pinned.Before(began) {
					// The stream has no such consumer, and no commit can have been on its way during the survey.
					delete(t.markChanged(name).Streams, id)
				}
			}
			// The consumer that made the record Wide may be in a partition that has not answered.
			mayStayWide := r.Wide && len(silent) > 0
			wide := n.wide || mayStayWide
			unstored := gs.Catalog.State().KafkaGroups[name] == nil // there was no room
			if wide != r.Wide || unstored {
				t.markChanged(name).Wide = wide
			}
			if n.used && len(r.Streams) > 0 {
				gs.noteUse(t, name)
			} else if !n.used && complete && len(n.streams) > 0 {
				unused[name] = n.streams
			}
		}
		return nil
	})
	return unused
}

// checkExpired returns nil if a group has had no member and no commit for Config.KafkaGroupExpiry, and otherwise
// kerr.NonEmptyGroup. After a change of the coordinator, its clients first get time to return.
func (gs *Groups) checkExpired(t *tenure, now time.Time, name string) error {
	r := t.records[name]
	expiry := gs.Config().KafkaGroupExpiry
	clock := gs.disk.Trusted.Load() // nil: the clock may be wrong, and nothing may expire by it
	empty := r != nil && r.Until != 0 && len(t.Keys(name)) == 0
	if !empty || expiry == 0 || clock == nil {
		return kerr.NonEmptyGroup
	}
	usedLately := clock.Sub(time.UnixMilli(r.Until)) < expiry
	beganLately := now.Sub(t.began) < min(expiry, sweepEvery)
	if usedLately || beganLately {
		return kerr.NonEmptyGroup
	}
	return nil
}

// expire deletes the offsets of those groups that have expired.
func (gs *Groups) expire(unused map[string]map[uint64]*catalog.Stream) {
	expiry := gs.Config().KafkaGroupExpiry
	if expiry == 0 || len(unused) == 0 || !gs.disk.MayDelete() {
		return
	}
	// The node itself has all permissions.
	node := consume.Applicant{May: func(auth.Action, string, ...string) error { return nil }}
	var all errgroup.Group
	all.SetLimit(expiriesAtOnce)
	for name, streams := range unused {
		expired := func(t *tenure, now time.Time) error { return gs.checkExpired(t, now, name) }
		if gs.coordinate(expired) != nil {
			continue
		}
		all.Go(func() error {
			offsets := offsetsIn(maps.Values(streams))
			// removeOffsetsIf checks the expiry again, because a client may have returned meanwhile.
			_ = gs.removeOffsetsIf(gs.Ctx, name, offsets, node, expired) // the next sweep tries again
			if slices.ContainsFunc(offsets, func(o *consume.Offset) bool { return o.Found && o.Err == nil }) {
				gs.Log.Info("a Kafka group has expired, and its offsets are deleted",
					zap.String("group", name), zap.Duration("expiry", expiry))
				details := fmt.Sprintf("removes consumer %q", name)
				gs.guard.Audit.Acted(expiryIdentity, string(auth.ChangeConsumer), "", details, nil)
			}
			return nil
		})
	}
	_ = all.Wait()
}
