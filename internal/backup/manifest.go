package backup

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/backup/objects"
)

const (
	manifestFormat = 1
	consumerFormat = 2 // of a manifest with consumers, which an older version would restore without them
	largeFormat    = 3 // of a manifest with a Large chunk, which an older version would call corrupt
	manifestPrefix = "backups/"
	recordsPrefix  = "records/"
	sourcesPrefix  = "sources/"
	maxManifest    = 1 << 30
	idLayout       = "20060102T150405Z"
)

var (
	// ErrNoBackup means that the store has no backup of this name, or none at all.
	ErrNoBackup = errors.New("there is no such backup")
	// ErrDamaged means that an object of a backup is missing or was changed.
	ErrDamaged = errors.New("the backup is corrupt")
	// ErrVersion means that a later version of Tidewire made the backup.
	ErrVersion = errors.New("a later version of Tidewire made this backup: use that version")
	// ErrLocked means that another command changes the store at the moment.
	ErrLocked = errors.New("another backup command is running")
)

// Manifest describes one backup.
type Manifest struct {
	Format  int       `json:"format"`
	ID      string    `json:"id"`
	Cluster string    `json:"cluster"`
	Version string    `json:"version"` // of the program that made it
	Began   time.Time `json:"began"`   // all records that were acknowledged before are in the backup
	Ended   time.Time `json:"ended"`
	Streams []Stream  `json:"streams"`

	Rules  []Rule  `json:"rules,omitempty"`  // who may do what; empty if the backup could not see them
	Quotas []Quota `json:"quotas,omitempty"` // empty if Rules is

	Revocations []Revocation `json:"revocations,omitempty"` // empty if the backup could not see them
}

// Revocation makes the certificates with one key invalid.
type Revocation struct {
	Key  string `json:"key"` // the SHA-256 of the public key, in hex
	Role string `json:"role,omitempty"`
	Who  string `json:"who,omitempty"`
}

// Quota has the limits of a client or role.
type Quota struct {
	Who string `json:"who"`
	// Limits is an object with a number for each limit, by its name in the admin API. It may have limits of a later version.
	Limits json.RawMessage `json:"limits"`
}

// Stream is a stream with all its settings.
type Stream struct {
	// Settings is the stream as the admin API shows it, in the JSON of protobuf. It has all settings, also those
	// without a field below.
	Settings json.RawMessage `json:"settings"`

	ID         uint64      `json:"id"`
	Name       string      `json:"name"`
	Subjects   []string    `json:"subjects"`
	Former     []string    `json:"former_subjects,omitempty"` // earlier filters; the stream may have such records
	KeepLatest uint32      `json:"keep_latest,omitempty"`
	Partitions []Partition `json:"partitions"`
	// Removals is the count of removals that ListErasures of the admin API gave before the records were read. A backup
	// with another count cannot reuse the chunks of this one.
	Removals uint64 `json:"removals,omitempty"`
	// Created is when the stream was created or restored, in Unix ms. It is 0 if the cluster has not reported
	// Partition.Removals. A backup with another time cannot reuse the chunks of this one, because it cannot know what
	// was erased in between.
	Created int64 `json:"created,omitempty"`

	Consumed     bool `json:"consumed,omitempty"`      // the stream removes records when consumers have acked them
	AllConsumers bool `json:"all_consumers,omitempty"` // Partitions have all consumers of the stream
}

// Partition has the records of a partition with offsets in [Start, End). Its first chunk may begin before Start.
type Partition struct {
	Start  uint64  `json:"start"`
	End    uint64  `json:"end"`
	Chunks []Chunk `json:"chunks,omitempty"`
	Lost   []Range `json:"lost,omitempty"` // the cluster has no good copy of these records

	Consumers []Consumer `json:"consumers,omitempty"`
	// Sources has what the partition remembers of imports and of the results of unfinished jobs.
	Sources []SourcePage `json:"sources,omitempty"`
	// Removals is the count that SavePartition of the admin API gave. It is like Stream.Removals, but also covers
	// erasures.
	Removals uint64 `json:"removals,omitempty"`
	// Skipped is client.Partition.Skipped. Create uses it only to estimate its progress.
	Skipped uint64 `json:"-"`
}

// Range is the offsets [First, End).
type Range struct {
	First uint64 `json:"first" doc:"first offset"`
	End   uint64 `json:"end" doc:"offset after the last one"`
}

// Chunk describes an object with records of a partition.
type Chunk struct {
	First     uint64 `json:"first"`
	End       uint64 `json:"end"`
	Records   uint64 `json:"records"`
	Bytes     int64  `json:"bytes"`
	FirstTime uint64 `json:"first_time"` // broker times, Unix ms
	LastTime  uint64 `json:"last_time"`
	LastEpoch uint64 `json:"last_epoch"`
	Sum       string `json:"sum"`
	Large     bool   `json:"large,omitempty"` // it has a record above 1 MiB
}

// Rule is an ACL.
type Rule struct {
	Effect  string   `json:"effect"`
	Who     string   `json:"who"`
	Rights  []string `json:"rights,omitempty"`
	Subject string   `json:"subject,omitempty"`
	Role    string   `json:"role,omitempty"`
}

// Records returns the number of records in the backup of the stream. It counts records that retention has deleted since
// from a chunk.
func (s *Stream) Records() (n uint64) {
	for i := range s.Partitions {
		for _, c := range s.Partitions[i].Chunks {
			n += c.Records
		}
	}
	return n
}

// Bytes returns the size of the objects with records of the stream.
func (s *Stream) Bytes() (n int64) {
	for i := range s.Partitions {
		for _, c := range s.Partitions[i].Chunks {
			n += c.Bytes
		}
	}
	return n
}

// Stream returns the stream of that name, or nil.
func (m *Manifest) Stream(name string) *Stream {
	if i := slices.IndexFunc(m.Streams, func(s Stream) bool { return s.Name == name }); i >= 0 {
		return &m.Streams[i]
	}
	return nil
}

// partitionPrefix begins the names of the objects with records of a partition.
func partitionPrefix(cluster string, stream uint64, partition int) string {
	return fmt.Sprintf("%s%s/%d/%d/", recordsPrefix, cluster, stream, partition)
}

// name returns the name of the chunk's object. prefix comes from partitionPrefix.
func (c *Chunk) name(prefix string) string {
	return fmt.Sprintf("%s%020d-%020d-%s", prefix, c.First, c.End, c.Sum)
}

// sumOf returns the checksum that is part of an object's name.
func sumOf(hash []byte) string { return hex.EncodeToString(hash[:16]) }

// storedManifest is the content of a manifest's object: the manifest as JSON, and its checksum.
type storedManifest struct {
	Sum    string          `json:"sha256"` // of the bytes of Backup
	Backup json.RawMessage `json:"backup"`
}

// write stores the manifest under a new ID. The ID sorts after all others, even if the clock is behind them. Otherwise
// the new backup would count as an old one, and be the first to be removed.
func (m *Manifest) write(ctx context.Context, store objects.Store) error {
	ids, err := IDs(ctx, store)
	if err != nil {
		return err
	}
	at := m.Began
	for _, id := range ids {
		if taken, err := time.Parse(idLayout, id); err == nil && taken.After(at) {
			at = taken
		}
	}
	for ; ; at = at.Add(time.Second) { // another backup may have this second
		m.ID = at.UTC().Format(idLayout)
		b, err := json.Marshal(m)
		if err != nil {
			return err
		}
		sum := sha256.Sum256(b)
		b, err = json.Marshal(storedManifest{Sum: hex.EncodeToString(sum[:]), Backup: b})
		if err != nil {
			return err
		}
		err = objects.PutNewBytes(ctx, store, manifestPrefix+m.ID+".json", b)
		if !errors.Is(err, objects.ErrExists) {
			return err
		}
	}
}

// IDs returns the ids of all backups, from the oldest to the newest.
func IDs(ctx context.Context, store objects.Store) (ids []string, err error) {
	for info, err := range store.List(ctx, manifestPrefix, "") {
		if err != nil {
			return nil, err
		}
		if id, ok := strings.CutSuffix(strings.TrimPrefix(info.Name, manifestPrefix), ".json"); ok {
			ids = append(ids, id)
		}
	}
	return ids, nil
}

// Find returns the id of a backup: the newest one if id is empty or "latest".
func Find(ctx context.Context, store objects.Store, id string) (string, error) {
	ids, err := IDs(ctx, store)
	switch {
	case err != nil:
		return "", err
	case len(ids) == 0:
		return "", fmt.Errorf("%w: %s has none", ErrNoBackup, store)
	case id == "" || id == "latest":
		return ids[len(ids)-1], nil
	case !slices.Contains(ids, id):
		return "", fmt.Errorf("%w: %s has no backup %s; its newest is %s", ErrNoBackup, store, id, ids[len(ids)-1])
	}
	return id, nil
}

// Load reads a manifest. Errors: ErrNoBackup, ErrDamaged, ErrVersion, and those of the store.
func Load(ctx context.Context, store objects.Store, id string) (*Manifest, error) {
	b, err := objects.ReadAll(ctx, store, manifestPrefix+id+".json", maxManifest)
	if errors.Is(err, objects.ErrNotFound) {
		return nil, fmt.Errorf("%w: %s has no backup %s", ErrNoBackup, store, id)
	}
	if err != nil {
		return nil, err
	}
	var s storedManifest
	m := new(Manifest)
	if err := json.Unmarshal(b, &s); err != nil {
		return nil, fmt.Errorf("%w: the manifest of %s cannot be read: %w", ErrDamaged, id, err)
	}
	if sum := sha256.Sum256(s.Backup); hex.EncodeToString(sum[:]) != s.Sum {
		return nil, fmt.Errorf("%w: the manifest of %s was changed", ErrDamaged, id)
	}
	if err := json.Unmarshal(s.Backup, m); err != nil {
		return nil, fmt.Errorf("%w: the manifest of %s cannot be read: %w", ErrDamaged, id, err)
	}
	if m.Format < manifestFormat || m.Format > largeFormat {
		return nil, fmt.Errorf("%w (format %d)", ErrVersion, m.Format)
	}
	return m, nil
}
