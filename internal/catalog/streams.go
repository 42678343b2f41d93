package catalog

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// Reasons for refusing a change. The typed errors below add the values and unwrap to these.
var (
	ErrUnknownStream = errors.New("cluster: unknown stream")
	ErrStreamExists  = errors.New("cluster: stream exists")
	ErrOverlap       = errors.New("cluster: subjects overlap")
	ErrLimit         = errors.New("cluster: limit exceeded")
	ErrUnsupported   = errors.New("cluster: not supported")
	ErrChanged       = errors.New("cluster: the stream has changed")
	ErrLiving        = errors.New("cluster: the stream is not deleted")
	ErrRequestReused = errors.New("cluster: request id belongs to another request")
	ErrUnsafe        = errors.New("cluster: too few nodes or replicas")
	ErrSealed        = fmt.Errorf("%w: the stream is sealed", ErrUnsupported)
)

// StreamError says which stream was refused and why.
type StreamError struct {
	Stream string
	Limit  uint64 // the limit that was exceeded; 0 if the reason is no limit
	Detail string
	reason error
}

func (e *StreamError) Error() string { return fmt.Sprintf("stream %q: %s", e.Stream, e.Detail) }
func (e *StreamError) Unwrap() error { return e.reason }

// UnknownStream returns the error for a stream that does not exist. name is its name, or "#" and its id. detail says
// what is wrong and what the caller can do.
func UnknownStream(name, detail string) error {
	return &StreamError{Stream: name, Detail: detail, reason: ErrUnknownStream}
}

// Stream is one stream in the catalog. A published Stream never changes: each change makes a new one.
type Stream struct {
	ID         uint64         `json:"id"`
	Name       string         `json:"name"`
	Subjects   []string       `json:"subjects"` // filters, at least one
	Partitions []Partition    `json:"partitions"`
	Replicas   uint8          `json:"replicas"`
	Retention  wire.Retention `json:"retention"`
	KeepLatest uint32         `json:"keep_latest,omitempty"` // how many records of each key stay; 0: all
	Tiering    *Tiering       `json:"tiering,omitempty"`     // nil: no record was ever moved to the object store
	Created    int64          `json:"created"`               // Unix ms
	Deleted    int64          `json:"deleted"`               // Unix ms; 0 if the stream is not deleted
	MapVersion uint64         `json:"map_version"`
	Revision   uint64         `json:"revision,omitempty"` // counts changes of the definition, including deletion
	// Restoring means that the stream gets its records from a backup. Until that is done, nobody else publishes to it,
	// and retention deletes nothing.
	Restoring bool  `json:"restoring,omitempty"`
	Notes     Notes `json:"notes,omitempty"`

	Former []string `json:"former,omitempty"` // filters that the stream has captured before; see AllSubjects
	// Sealed means that the stream takes no more records, and that its subjects and limits stay as they are. It cannot
	// be undone.
	Sealed bool `json:"sealed,omitempty"`
	// Mirror is set, together with Restoring, while the stream gets its records from another one. Retention runs
	// meanwhile.
	Mirror *Mirror `json:"mirror,omitempty"`

	// IDWindow is how long the partitions remember the id of a record at least; 0: two minutes.
	IDWindow time.Duration `json:"id_window,omitempty"`

	RecordLimit wire.RecordLimit `json:"max_record_bytes,omitempty"`
	RateLimit   uint64           `json:"max_publish_rate,omitempty"` // bytes a second; see State.RateLimit
	ReadOnly    *ReadOnly        `json:"read_only,omitempty"`
	Fork        *Fork            `json:"fork,omitempty"`
}

// ETag returns a value that differs between streams and changes with every change of the stream.
func (s *Stream) ETag() string { return fmt.Sprintf("%x-%x", s.ID, s.Revision) }

// Captures reports whether the stream captures subject.
func (s *Stream) Captures(subject string) bool {
	for _, f := range s.Subjects {
		if wire.Match(f, subject) {
			return true
		}
	}
	return false
}

// AllSubjects returns filters for all subjects that records of the stream can have: those that it captures, and those
// that it has captured before. Every decision about stored records uses them, such as who may read or erase. Subjects
// only says where new records go. The caller must not change the result.
func (s *Stream) AllSubjects() []string {
	if len(s.Former) == 0 {
		return s.Subjects
	}
	return slices.Concat(s.Subjects, s.Former)
}

// MayHave reports whether a record of the stream can have this subject.
func (s *Stream) MayHave(subject string) bool {
	return s.Captures(subject) || slices.ContainsFunc(s.Former, func(f string) bool { return wire.Match(f, subject) })
}

// SealedError returns the error for a sealed stream. what says what it refuses, such as "takes no more records".
func (s *Stream) SealedError(what string) error {
	return &StreamError{
		Stream: s.Name,
		Detail: "is sealed, and " + what + ": a seal cannot be undone, so use another stream",
		reason: ErrSealed,
	}
}

// subjectsNotIn returns the filters of the stream that are not among subjects.
func (s *Stream) subjectsNotIn(subjects []string) []string {
	return slices.DeleteFunc(slices.Clone(s.Subjects), func(f string) bool { return slices.Contains(subjects, f) })
}

// setSubjects gives the stream other subjects, and adds those that it loses to Former.
func (s *Stream) setSubjects(subjects []string) error {
	var former []string
	for _, f := range slices.Concat(s.Former, s.subjectsNotIn(subjects)) {
		// Former needs a filter only if neither the new subjects nor an entry of Former already cover it.
		covers := func(g string) bool { return wire.Covers(g, f) }
		if !slices.ContainsFunc(subjects, covers) && !slices.ContainsFunc(former, covers) {
			former = append(former, f)
		}
	}
	if len(former) > MaxFilters {
		return &StreamError{
			Stream: s.Name,
			Limit:  MaxFilters,
			Detail: fmt.Sprintf("would have lost %d subjects, and the limit is %d: copy the records to a new stream",
				len(former), MaxFilters),
			reason: ErrLimit,
		}
	}
	s.Subjects = subjects
	s.Former = former
	return nil
}

// StreamSpec describes a stream to create. A zero field means its default.
type StreamSpec struct {
	Name       string
	Subjects   []string // default: Name and Name.>
	Partitions uint32   // default 1, at most MaxPartitions
	Replicas   uint8    // default 3, or the number of nodes if that is lower
	Retention  wire.Retention
	KeepLatest uint32 `json:",omitempty"` // keep only that many records of each key, at most wire.MaxKeepLatest; default all
	Restoring  bool   `json:",omitempty"` // see Stream
	Notes      Notes  `json:",omitempty"`
	// ID is the number that a restored stream had before, so that positions that programs have saved stay right. The
	// stream gets it if it is free. Otherwise, or if it is 0, it gets a new one.
	ID      uint64   `json:",omitempty"`
	Tiering *Tiering `json:",omitempty"` // default: all records stay on the nodes
	Former  []string `json:",omitempty"` // of a restored stream; see Stream
	Mirror  *Mirror  `json:",omitempty"` // sets Restoring too

	IDWindow    time.Duration    `json:",omitempty"` // see Stream
	RecordLimit wire.RecordLimit `json:",omitempty"`
	RateLimit   uint64           `json:",omitempty"`
}

// subjects returns Subjects, or its default.
func (s *StreamSpec) subjects() []string {
	if len(s.Subjects) == 0 {
		return []string{s.Name, s.Name + ".>"}
	}
	return s.Subjects
}

// AllSubjects returns the result of Stream.AllSubjects for the new stream.
func (s *StreamSpec) AllSubjects() []string { return slices.Concat(s.subjects(), s.Former) }

// validate fills in defaults and refuses values that are invalid in every catalog.
func (s *StreamSpec) validate() error {
	if err := wire.ValidStreamName(s.Name); err != nil {
		return err
	}
	s.Subjects = s.subjects()
	if err := validSubjects(s.Name, s.Subjects); err != nil {
		return err
	}
	if s.Mirror != nil {
		if err := s.Mirror.validate(s.Name); err != nil {
			return err
		}
		s.Restoring = true
	}
	if len(s.Former) > 0 {
		if err := validSubjects(s.Name, s.Former); err != nil {
			return err
		}
	}
	if s.Partitions == 0 {
		s.Partitions = 1
	}
	if s.Partitions > MaxPartitions {
		return &StreamError{
			Stream: s.Name,
			Limit:  MaxPartitions,
			Detail: fmt.Sprintf("%d partitions are above the limit of %d", s.Partitions, MaxPartitions),
			reason: ErrLimit,
		}
	}
	if s.KeepLatest > wire.MaxKeepLatest {
		return &StreamError{
			Stream: s.Name,
			Limit:  wire.MaxKeepLatest,
			Detail: fmt.Sprintf("to keep %d records of each key is above the limit of %d",
				s.KeepLatest, wire.MaxKeepLatest),
			reason: ErrLimit,
		}
	}
	if s.Replicas > wire.MaxReplicas {
		return &StreamError{
			Stream: s.Name,
			Limit:  wire.MaxReplicas,
			Detail: fmt.Sprintf("%d replicas are above the limit of %d", s.Replicas, wire.MaxReplicas),
			reason: ErrLimit,
		}
	}
	if s.Tiering != nil && s.KeepLatest > 0 {
		return compactedTieringError(s.Name)
	}
	return cmp.Or(
		validIDWindow(s.Name, s.IDWindow),
		validRecordLimit(s.Name, s.RecordLimit),
		validRateLimit(s.Name, s.RateLimit),
		s.Notes.validate(s.Name),
	)
}

// StreamUpdate describes a change of a stream. Nil fields stay unchanged.
type StreamUpdate struct {
	Subjects  []string        `json:"subjects,omitempty"` // the full list; leaving one out needs RemoveSubjects
	Retention *wire.Retention `json:"retention,omitempty"`

	Replicas   *uint8  `json:"replicas,omitempty"`
	Partitions *uint32 `json:"partitions,omitempty"`  // can only grow; most keys then change their partition
	KeepLatest *uint32 `json:"keep_latest,omitempty"` // only if the stream is compacted already, or with Compact

	Restored bool     `json:"restored,omitempty"` // ends Stream.Restoring and Stream.Mirror
	Notes    Notes    `json:"notes,omitempty"`    // to add or replace; empty ones are removed
	Tiering  *Tiering `json:"tiering,omitempty"`

	RemoveSubjects bool     `json:"remove_subjects,omitempty"` // Subjects may lack some of the stream's
	Seal           bool     `json:"seal,omitempty"`            // sets Stream.Sealed, after the other changes
	Former         []string `json:"former,omitempty"`          // to add to Stream.Former; only for a mirror

	IDWindow    *time.Duration    `json:"id_window,omitempty"`
	RecordLimit *wire.RecordLimit `json:"max_record_bytes,omitempty"`
	RateLimit   *uint64           `json:"max_publish_rate,omitempty"`

	// Compact lets KeepLatest turn on compaction. The caller has checked the records of the stream.
	Compact bool `json:"compact,omitempty"`
	// Uncompact turns off compaction. The caller has removed all replaced records, which replicas may still have.
	Uncompact bool `json:"uncompact,omitempty"`

	// An update sets at most one of ReadOnly, Writable, Standby and Restored.
	ReadOnly *ReadOnly `json:"read_only,omitempty"`
	Writable bool      `json:"writable,omitempty"` // ends Stream.ReadOnly
	Standby  *Mirror   `json:"standby,omitempty"`  // for a mirror, or a stream that is Frozen
	Fork     *Fork     `json:"fork,omitempty"`     // with Restored
}

// validate refuses values that are invalid in every catalog.
func (u *StreamUpdate) validate(name string) error {
	if u.Subjects != nil {
		if err := validSubjects(name, u.Subjects); err != nil {
			return err
		}
	}
	if len(u.Former) > 0 {
		if err := validSubjects(name, u.Former); err != nil {
			return err
		}
	}
	if u.IDWindow != nil {
		if err := validIDWindow(name, *u.IDWindow); err != nil {
			return err
		}
	}
	if u.RecordLimit != nil {
		if err := validRecordLimit(name, *u.RecordLimit); err != nil {
			return err
		}
	}
	if u.RateLimit != nil {
		if err := validRateLimit(name, *u.RateLimit); err != nil {
			return err
		}
	}
	switch {
	case u.Replicas != nil && (*u.Replicas == 0 || *u.Replicas > wire.MaxReplicas):
		return &StreamError{
			Stream: name,
			Limit:  wire.MaxReplicas,
			Detail: fmt.Sprintf("cannot have %d replicas: use 1 to %d", *u.Replicas, wire.MaxReplicas),
			reason: ErrLimit,
		}
	case u.Partitions != nil && (*u.Partitions == 0 || *u.Partitions > MaxPartitions):
		return &StreamError{
			Stream: name,
			Limit:  MaxPartitions,
			Detail: fmt.Sprintf("cannot have %d partitions: use 1 to %d", *u.Partitions, MaxPartitions),
			reason: ErrLimit,
		}
	case u.KeepLatest != nil && *u.KeepLatest == 0:
		return &StreamError{
			Stream: name,
			Limit:  wire.MaxKeepLatest,
			Detail: fmt.Sprintf("can keep 1 to %d records of each key, not 0. Compaction cannot be turned off: "+
				"create another stream, and copy the records there", wire.MaxKeepLatest),
			reason: ErrLimit,
		}
	case u.KeepLatest != nil && *u.KeepLatest > wire.MaxKeepLatest:
		return &StreamError{
			Stream: name,
			Limit:  wire.MaxKeepLatest,
			Detail: fmt.Sprintf("can keep 1 to %d records of each key, not %d", wire.MaxKeepLatest, *u.KeepLatest),
			reason: ErrLimit,
		}
	}
	return cmp.Or(u.validateRole(name), u.Notes.validate(name))
}

func validIDWindow(name string, window time.Duration) error {
	if window != 0 && (window < wire.MinIDWindow || window > wire.MaxIDWindow) {
		return &StreamError{
			Stream: name,
			Limit:  uint64(wire.MaxIDWindow.Milliseconds()),
			Detail: fmt.Sprintf("can remember ids for 2 minutes to 365 days, not for %s", window),
			reason: ErrLimit,
		}
	}
	return nil
}

func validRecordLimit(name string, limit wire.RecordLimit) error {
	if limit > wire.MaxRecord {
		return &StreamError{
			Stream: name,
			Limit:  wire.MaxRecord,
			Detail: fmt.Sprintf("max_record_bytes can be at most %d (16 MiB)", wire.MaxRecord),
			reason: ErrLimit,
		}
	}
	return nil
}

func validSubjects(name string, subjects []string) error {
	if len(subjects) == 0 {
		return &StreamError{Stream: name, Limit: 1, Detail: "has no subject: name at least one", reason: ErrLimit}
	}
	if len(subjects) > MaxFilters {
		return &StreamError{
			Stream: name,
			Limit:  MaxFilters,
			Detail: fmt.Sprintf("%d subjects are above the limit of %d", len(subjects), MaxFilters),
			reason: ErrLimit,
		}
	}
	for i, f := range subjects {
		if err := wire.ValidFilter(f); err != nil {
			return err
		}
		if slices.Contains(subjects[:i], f) {
			return &StreamError{Stream: name, Detail: fmt.Sprintf("lists subject %q twice", f), reason: ErrOverlap}
		}
	}
	return nil
}

// create applies the command of CreateStream. With ErrStreamExists, it returns the stream that has the name.
func create(s *State, cmd *command) (*State, *Stream, error) {
	spec := cmd.Create
	// If the name exists, checkFree reports that instead, so creating an existing stream gives the same error at the
	// limit.
	if len(s.Streams) >= MaxStreams && s.byName[spec.Name] == nil {
		return nil, nil, &StreamError{
			Stream: spec.Name,
			Limit:  MaxStreams,
			Detail: fmt.Sprintf("the catalog has %d streams, including deleted ones, and the limit is %d: purge some",
				len(s.Streams), MaxStreams),
			reason: ErrLimit,
		}
	}
	if old, err := s.checkFree(spec.Name, spec.Subjects, 0); err != nil {
		return nil, old, err
	}
	st := &Stream{
		ID:          s.NextStream,
		Name:        spec.Name,
		Subjects:    spec.Subjects,
		Former:      spec.Former,
		Mirror:      spec.Mirror,
		Replicas:    spec.Replicas,
		Retention:   spec.Retention,
		KeepLatest:  spec.KeepLatest,
		Restoring:   spec.Restoring,
		Created:     cmd.Now,
		MapVersion:  1,
		Notes:       spec.Notes,
		Tiering:     spec.Tiering,
		IDWindow:    spec.IDWindow,
		RecordLimit: spec.RecordLimit,
		RateLimit:   spec.RateLimit,
	}
	if err := s.place(st, spec.Partitions, cmd); err != nil {
		return nil, nil, err
	}
	// A restored stream gets its old ID if that is free. A purged stream holds its ID until all nodes have removed its
	// data. The upper bound keeps NextStream far from an overflow.
	wantsOldID := spec.Restoring && spec.ID != 0 && spec.ID < 1<<62
	if wantsOldID && s.Streams[spec.ID] == nil && s.Purged[spec.ID] == nil {
		st.ID = spec.ID
	}
	next := s.with(nil, st)
	next.NextStream = max(s.NextStream, st.ID+1)
	next.NextGroup += uint64(spec.Partitions)
	if st.Standby() {
		next.expectReports(st, cmd.Now)
		if next.Consumers != nil {
			next.Consumers = next.Consumers.StandBy(st.ID)
		}
	}
	return next, st, nil
}

// checkFree returns an error if another stream has the name or an overlapping subject. id is the stream that wants
// them, 0 for a new one. Deleted streams do not count. With ErrStreamExists, checkFree also returns the stream that has
// the name.
func (s *State) checkFree(name string, subjects []string, id uint64) (*Stream, error) {
	if old := s.byName[name]; old != nil && old.ID != id {
		return old, &StreamError{Stream: name, Detail: "already exists", reason: ErrStreamExists}
	}
	for _, other := range s.Reached(subjects) { // sorted, so that every node returns the same error
		if other.ID == id {
			continue
		}
		for _, theirs := range other.Subjects {
			for _, ours := range subjects {
				if wire.Overlap(ours, theirs) {
					return nil, &StreamError{
						Stream: name,
						Detail: fmt.Sprintf("subject %q overlaps %q of stream %q", ours, theirs, other.Name),
						reason: ErrOverlap,
					}
				}
			}
		}
	}
	return nil, nil
}

// nextRevision returns a copy of the stream for the command to change. It fails if the command requires another ETag.
func (s *Stream) nextRevision(cmd *command) (*Stream, error) {
	if cmd.ETag != "" && cmd.ETag != s.ETag() {
		return nil, &StreamError{
			Stream: s.Name,
			Detail: fmt.Sprintf("has etag %q, not %q, because it was changed: read the stream again and repeat the change",
				s.ETag(), cmd.ETag),
			reason: ErrChanged,
		}
	}
	c := *s
	c.Revision++
	return &c, nil
}

// update applies the command of UpdateStream.
func update(s *State, cmd *command) (*State, *Stream, error) {
	old := s.byName[cmd.Name]
	if old == nil {
		return nil, nil, UnknownStream(cmd.Name, "does not exist")
	}
	st, err := old.nextRevision(cmd)
	if err != nil {
		return nil, nil, err
	}
	if cmd.Update.Retention != nil {
		st.Retention = *cmd.Update.Retention
	}
	if cmd.Update.Subjects != nil {
		if lost := old.subjectsNotIn(cmd.Update.Subjects); len(lost) > 0 && !cmd.Update.RemoveSubjects {
			return nil, nil, &StreamError{
				Stream: old.Name,
				Detail: fmt.Sprintf(
					"would lose subject %q: list all current subjects and the new ones, or ask to remove subjects",
					lost[0]),
				reason: ErrUnsupported,
			}
		}
		if _, err := s.checkFree(old.Name, cmd.Update.Subjects, old.ID); err != nil {
			return nil, nil, err
		}
		if err := st.setSubjects(cmd.Update.Subjects); err != nil {
			return nil, nil, err
		}
	}
	if cmd.Update.KeepLatest != nil {
		if err := old.mayKeepLatest(cmd.Update); err != nil {
			return nil, nil, err
		}
		st.KeepLatest = *cmd.Update.KeepLatest
	}
	if cmd.Update.Uncompact {
		st.KeepLatest = 0
	}
	if cmd.Update.IDWindow != nil {
		st.IDWindow = *cmd.Update.IDWindow
	}
	if cmd.Update.RecordLimit != nil {
		st.RecordLimit = *cmd.Update.RecordLimit
	}
	if cmd.Update.RateLimit != nil {
		st.RateLimit = *cmd.Update.RateLimit
	}
	if len(cmd.Update.Former) > 0 {
		if old.Mirror == nil {
			return nil, nil, &StreamError{
				Stream: old.Name,
				Detail: "is no mirror, so it gets no records of subjects that it does not capture",
				reason: ErrUnsupported,
			}
		}
		st.Former = slices.Concat(st.Former, cmd.Update.Former)
		// The subjects stay. The call only drops the redundant entries of Former, and checks its limit.
		if err := st.setSubjects(st.Subjects); err != nil {
			return nil, nil, err
		}
	}
	sameSubjects := len(st.Subjects) == len(old.Subjects) && len(old.subjectsNotIn(st.Subjects)) == 0
	grows := cmd.Update.Partitions != nil && int(*cmd.Update.Partitions) != len(old.Partitions)
	sameLimits := st.Retention == old.Retention && st.KeepLatest == old.KeepLatest
	if old.Sealed && (!sameSubjects || !sameLimits || grows) {
		return nil, nil, old.SealedError("keeps its subjects, limits and partitions")
	}
	st.Sealed = old.Sealed || cmd.Update.Seal
	if err := st.changeRole(cmd.Update); err != nil {
		return nil, nil, err
	}
	if cmd.Update.Notes != nil {
		st.Notes = old.Notes.with(cmd.Update.Notes)
		if len(st.Notes) > MaxNotes {
			return nil, nil, &StreamError{
				Stream: old.Name,
				Limit:  MaxNotes,
				Detail: fmt.Sprintf("has %d notes, and the limit is %d: remove some", len(old.Notes), MaxNotes),
				reason: ErrLimit,
			}
		}
	}
	if cmd.Update.Tiering != nil {
		if st.KeepLatest > 0 {
			return nil, nil, compactedTieringError(old.Name)
		}
		st.Tiering = cmd.Update.Tiering
	}
	if cmd.Update.Replicas != nil { // Plan brings the partitions to that number
		st.Replicas = *cmd.Update.Replicas
		if err := enoughNodes(st, max(len(s.staying()), 1), ErrUnsafe); err != nil {
			return nil, nil, err
		}
	}
	if cmd.Update.Partitions != nil {
		if err := s.grow(st, *cmd.Update.Partitions, cmd); err != nil {
			return nil, nil, err
		}
	}
	next := s.with(nil, st)
	next.NextGroup += uint64(len(st.Partitions) - len(old.Partitions))
	if st.Standby() && !old.Standby() {
		next.releaseConsumers(st)
		next.expectReports(st, cmd.Now)
	}
	if st.Mirror == nil && old.Mirror != nil {
		next.forgetReport(st.Name)
	}
	return next, st, nil
}

// mayKeepLatest returns an error unless u may set KeepLatest.
func (s *Stream) mayKeepLatest(u *StreamUpdate) error {
	var why string
	switch {
	case s.KeepLatest > 0:
		return nil
	case !u.Compact:
		why = "its records were not checked for keys: repeat the change"
	case s.Tiering != nil:
		why = "it has tiered storage, or has had it, and compaction needs all records on the nodes: " +
			"copy the records to a new stream"
	case s.Restoring && !s.Standby():
		why = "a mirror or a restore still fills it: promote the mirror, or finish the restore"
	default:
		return nil
	}
	return &StreamError{Stream: s.Name, Detail: "cannot become compacted: " + why, reason: ErrUnsupported}
}

// grow adds partitions to a stream until it has count.
func (s *State) grow(st *Stream, count uint32, cmd *command) error {
	have := uint32(len(st.Partitions))
	switch {
	case count == have:
		return nil
	case count < have:
		return &StreamError{
			Stream: st.Name,
			Limit:  uint64(have),
			Detail: fmt.Sprintf(
				"has %d partitions, and none can be taken away: create another stream with %d, and copy the records there",
				have, count),
			reason: ErrUnsupported,
		}
	case st.KeepLatest > 0:
		return &StreamError{
			Stream: st.Name,
			Limit:  uint64(have),
			Detail: fmt.Sprintf(
				"keeps the newest records of each key, and with more partitions a key could be in two of them: "+
					"create another stream with %d partitions, and copy the records there", count),
			reason: ErrUnsupported,
		}
	}
	st.MapVersion++
	return s.place(st, count-have, cmd)
}

func markDeleted(s *State, cmd *command) (*State, *Stream, error) {
	old := s.byName[cmd.Name]
	if old == nil {
		return nil, nil, UnknownStream(cmd.Name, "does not exist")
	}
	st, err := old.nextRevision(cmd)
	if err != nil {
		return nil, nil, err
	}
	st.Deleted = cmd.Now
	return s.with(nil, st), st, nil
}

func undelete(s *State, cmd *command) (*State, *Stream, error) {
	old := s.Streams[cmd.ID]
	if old == nil {
		return nil, nil, UnknownStream(fmt.Sprintf("#%d", cmd.ID), "does not exist: it may have been purged")
	}
	if old.Deleted == 0 {
		return nil, nil, &StreamError{Stream: old.Name, Detail: "is not deleted", reason: ErrLiving}
	}
	st, err := old.nextRevision(cmd)
	if err != nil {
		return nil, nil, err
	}
	if _, err := s.checkFree(st.Name, st.Subjects, st.ID); errors.Is(err, ErrStreamExists) {
		return nil, nil, &StreamError{
			Stream: st.Name,
			Detail: fmt.Sprintf("stream #%d has the same name: delete that one first", s.byName[st.Name].ID),
			reason: ErrStreamExists,
		}
	} else if err != nil {
		return nil, nil, err
	}
	st.Deleted = 0
	stay := 0
	for _, n := range s.Nodes {
		if n.stays() {
			stay++
		}
	}
	if stay > 0 { // nodes may have left the cluster since
		st.Replicas = uint8(min(int(st.Replicas), stay))
	}
	return s.with(nil, st), st, nil
}

// purge applies the command of PurgeStream. The stream moves to State.Purged until all nodes have removed its data.
func purge(s *State, cmd *command) (*State, *Stream, error) {
	old := s.Streams[cmd.ID]
	if old == nil {
		return nil, nil, UnknownStream(fmt.Sprintf("#%d", cmd.ID), "does not exist")
	}
	if old.Deleted == 0 && !cmd.Force {
		return nil, nil, &StreamError{Stream: old.Name, Detail: "is not deleted: delete it first", reason: ErrLiving}
	}
	st, err := old.nextRevision(cmd)
	if err != nil {
		return nil, nil, err
	}
	if st.Deleted == 0 {
		st.Deleted = cmd.Now
	}
	st.Partitions = s.withData(st.Partitions)
	next := s.with(st)
	next.Purged = maps.Clone(s.Purged)
	if next.Purged == nil {
		next.Purged = map[uint64]*Stream{}
	}
	next.Purged[st.ID] = st
	return next, st, nil
}

// withData returns the partitions of a stream that is purged. Their Nodes are all nodes that still have data.
func (s *State) withData(partitions []Partition) []Partition {
	partitions = slices.Clone(partitions)
	for i := range partitions {
		p := &partitions[i]
		// A node that has left the cluster never reports a removal, so do not wait for it. s.Nodes is empty in a
		// cluster whose only node has not announced itself.
		hasLeft := func(id uint64) bool { return len(s.Nodes) > 0 && s.Nodes[id] == nil }
		p.Nodes = slices.DeleteFunc(slices.Concat(p.Nodes, p.Leaving), hasLeft)
		p.Target = nil
		p.Since = 0
		p.Joining = nil
		p.Leaving = nil
	}
	return partitions
}

// dataRemoved returns the state after a node has removed its data of a purged stream. After the last node, the stream
// leaves the state.
func (s *State) dataRemoved(stream, node uint64) *State {
	st := s.Purged[stream]
	if st == nil {
		return s
	}
	left := *st
	left.Partitions = nil
	for _, p := range st.Partitions {
		p.Nodes = without(p.Nodes, node)
		if len(p.Nodes) > 0 {
			left.Partitions = append(left.Partitions, p)
		}
	}
	next := *s
	next.Purged = maps.Clone(s.Purged)
	if len(left.Partitions) > 0 {
		next.Purged[st.ID] = &left
	} else {
		delete(next.Purged, st.ID)
	}
	return &next
}
