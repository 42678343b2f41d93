package groups

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/engine/coordinator"
	"github.com/tidewire/tidewire/internal/auth"
)

// groupRecord is what the catalog has about the Kafka groups with one name: JSON, compressed as an S2 block. The
// offsets are in the partitions.
type groupRecord struct {
	ID *[]byte `json:",omitempty"` // the group's id in Kafka, if that is not the name

	// Streams maps the ids of the streams with offsets to their owner. The streams of one group have the same owner:
	// the identity of its first member that committed, or "" if none has.
	Streams map[uint64]string `json:",omitempty"`

	// Principals has the groups of those identities in Streams that came with a JWT, as of their last commit.
	Principals map[string]string `json:",omitempty"`

	// Until is when the name last had a member or a commit, in Unix ms; it may be rounded up. It is 0 while there are
	// members.
	Until int64 `json:",omitempty"`

	// Wide says that a native consumer has the name, and filters that reach beyond its stream. Then a first commit must
	// wait for the import of that consumer, because it may hold the name; see consume.Applicant.NameIsFree.
	Wide bool `json:",omitempty"`

	Groups []coordinator.Saved `json:",omitempty"` // only in the catalog

	pinned time.Time // until then, a commit may be on its way to one of Streams
}

func (r *groupRecord) hasOwner(owner string) bool {
	return slices.Contains(slices.Collect(maps.Values(r.Streams)), owner)
}

// trimMembers applies trim to the identity of each member. r must be a copy, and may be nil.
func (r *groupRecord) trimMembers(trim func(auth.Identity) auth.Identity) {
	for i := 0; r != nil && i < len(r.Groups); i++ {
		for j := range r.Groups[i].Members {
			m := &r.Groups[i].Members[j]
			m.Owner = trim(m.Owner)
		}
	}
}

// storeTime bounds the wait for one write.
const storeTime = 10 * time.Second

// groupWrite is a write of records to the catalog.
type groupWrite struct {
	names map[string]bool
	done  chan struct{}
	err   error // valid after done
}

func (w *groupWrite) finish(err error) {
	w.err = err
	close(w.done)
}

// markChanged adds the record of a name to the next write, and returns it for the caller to change. It creates the
// record if there is none.
func (t *tenure) markChanged(name string) *groupRecord {
	if t.nextWrite == nil {
		t.nextWrite = &groupWrite{names: make(map[string]bool), done: make(chan struct{})}
	}
	t.nextWrite.names[name] = true
	if t.records[name] == nil {
		t.records[name] = &groupRecord{Streams: make(map[uint64]string)}
	}
	return t.records[name]
}

// noteClient notes that a client has joined a group or committed. It keeps the id of the group for listings.
func (t *tenure) noteClient(name, id string) {
	if !t.used {
		// While no Kafka client has come, store may have skipped its writes. So the catalog may lack any record.
		for name := range t.records {
			t.markChanged(name)
		}
		t.used = true
	}
	hasID := t.records[name] != nil && t.records[name].ID != nil
	if id != name && !hasID {
		t.markChanged(name).ID = new([]byte(id))
	}
}

// idOf returns the id of the group with a name.
func (t *tenure) idOf(name string) string {
	if r := t.records[name]; r != nil && r.ID != nil {
		return string(*r.ID)
	}
	return name
}

// coordinateDurably calls do as coordinate does, and then waits until the catalog has all changes to the name. So the
// next coordinator never restores an assignment that this one has replaced.
func (gs *Groups) coordinateDurably(ctx context.Context, name string, do func(t *tenure, now time.Time) error) error {
	var awaited *groupWrite
	err := gs.coordinate(func(t *tenure, now time.Time) error {
		err := do(t, now)
		// If both writes have the name, the later one wins: it has the latest change.
		for _, w := range []*groupWrite{t.writing, t.nextWrite} {
			if w != nil && w.names[name] {
				awaited = w
			}
		}
		return err
	})
	if err != nil || awaited == nil {
		return err
	}
	select {
	case <-awaited.done:
		return awaited.err
	case <-ctx.Done():
		return kerr.NotCoordinator
	}
}

// store writes records until none has changed. After a failure, the coordinator begins again from the catalog.
func (gs *Groups) store() {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	for t := gs.tenure; t != nil && t.nextWrite != nil; t = gs.tenure {
		t.writing = t.nextWrite
		t.nextWrite = nil
		records := t.copyRecords(t.writing.names, gs.Config().Clock())
		var err error
		// A cluster without Kafka clients and without an expiry has no use for the records, and saves the writes.
		if t.used || gs.Config().KafkaGroupExpiry > 0 {
			gs.mu.Unlock()
			err = gs.writeRecords(t, records)
			gs.mu.Lock()
		}
		if err != nil {
			gs.Log.Debug("the catalog has not stored the Kafka groups", zap.Error(err))
			err = kerr.NotCoordinator
			if gs.tenure == t {
				// The write may be stored in part, so the state in memory cannot be trusted to match the catalog.
				gs.resignLocked()
			}
		}
		t.writing.finish(err)
		t.writing = nil
	}
	gs.storing = false
}

// copyRecords brings the records of names up to date, and returns copies with their members. nil stands for no record.
func (t *tenure) copyRecords(names map[string]bool, clock time.Time) map[string]*groupRecord {
	copies := make(map[string]*groupRecord, len(names))
	for name := range names {
		r := t.records[name]
		saved := t.Save(name)
		switch {
		case len(saved) > 0:
			// The group has members, so it does not age.
			r.Until = 0
		case len(r.Streams) == 0 && !r.Wide && name != unsweptName:
			// No members, no offsets, and nothing else to remember.
			delete(t.records, name)
			copies[name] = nil
			continue
		case r.Until == 0:
			// The last member has just left, or the record is new: the time until the expiry starts now.
			r.Until = clock.UnixMilli()
		}
		maps.DeleteFunc(r.Principals, func(owner, _ string) bool { return !r.hasOwner(owner) })
		copies[name] = &groupRecord{
			ID:         r.ID,
			Streams:    maps.Clone(r.Streams),
			Principals: maps.Clone(r.Principals),
			Until:      r.Until,
			Wide:       r.Wide,
			Groups:     saved,
		}
	}
	return copies
}

// writeRecords stores records, as far as they fit.
func (gs *Groups) writeRecords(t *tenure, records map[string]*groupRecord) error {
	state := gs.Catalog.State()
	for _, r := range records {
		r.trimMembers(gs.guard.ToStore)
	}
	ctx, cancel := context.WithTimeout(gs.Ctx, storeTime)
	defer cancel()
	changed, cut := t.room.changes(records, state.KafkaGroups)
	if len(cut) > 0 {
		gs.Log.Warn("the catalog has no room for some Kafka groups, so they will rebalance and may lose their owner "+
			"when the coordinator changes; delete unused groups, or set kafka.group-expiry",
			zap.Int("groups", len(cut)), zap.String("example", cut[0]))
	}
	// Split the changes into commands of about maxRecordBytes, to bound the size of a catalog entry.
	entry := make(map[string][]byte)
	size := 0
	for name, data := range changed {
		entry[name] = data
		size = size + len(name) + len(data)
		if size >= maxRecordBytes {
			if err := gs.Catalog.StoreKafkaGroups(ctx, t.term, entry); err != nil {
				return err
			}
			entry = make(map[string][]byte)
			size = 0
		}
	}
	if size == 0 {
		return nil
	}
	return gs.Catalog.StoreKafkaGroups(ctx, t.term, entry)
}

// load fills a new tenure from the catalog.
func (gs *Groups) load(t *tenure) {
	t.records = make(map[string]*groupRecord)
	t.room = newGroupRoom()
	t.used = len(gs.Catalog.State().KafkaGroups) > 0
	for name, data := range gs.Catalog.State().KafkaGroups {
		r, err := decodeRecord(data)
		for i := range r.Groups {
			err = errors.Join(err, t.Restore(t.began, name, &r.Groups[i]))
		}
		if err != nil {
			gs.Log.Warn("this node cannot take over the members of a Kafka group, so they will join again",
				zap.String("group", name), zap.Error(err))
		}
		t.records[name] = r
		fits := t.room.reserve(name, r, data)
		lostMembers := r.Until == 0 && r.Groups == nil // they did not fit
		if !fits || err != nil || lostMembers {
			t.markChanged(name)
		}
		r.Groups = nil // the coordinator has the members now; copyRecords gets them from there
	}
}
