package mirror

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/internal/text/errorinfo"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// Mirror copies a source into the target. Set the exported fields, and call Create or Find first. Only Progress may be
// called concurrently with another method.
type Mirror struct {
	Name string // of the stream, on both sides
	// NATSName is that name for a NATS server and for NATS clients; see importnames.StreamName.
	NATSName string
	Source   Source
	Target   Cluster
	// SourceAddress is where a source from FromNATS is, in the form that Create gets.
	SourceAddress string
	// TargetAddress is how an erasure at the source names this mirror.
	TargetAddress string
	// TargetNATS creates the consumers of NATS clients at the target. Without it, the mirror reports that it cannot.
	TargetNATS *JetStream
	// TargetKafka creates the consumers of Kafka's groups at the target. A source from FromKafka needs it.
	TargetKafka   *Kafka
	SkipConsumers bool
	// Oversize gets the records that no stream can store. If it is nil, the mirror stops at such a record.
	Oversize objects.Store
	// Note gets each sentence that the user must know of, once. Several goroutines may call it.
	Note func(string)

	targetStream *adminv1.Stream // as last seen
	sourceStream *Stream         // as last seen
	// checkedSession names the session of the source in which the mirror has last compared the newest records of both
	// sides. It compares them again in another session, and after an error, which clears this field.
	checkedSession string
	refusedOrigin  string            // an origin that the target has refused to store
	sent           map[string]string // by consumer: the NATS settings last sent to the target
	keys           keyComparison
	knowsNodes     bool       // the target's client has learned of the other nodes
	registered     bool       // the source knows of this mirror; see register
	fresh          bool       // this Mirror has created the target, and has not finished a round
	targetMu       sync.Mutex // guards targetStream while partitions are copied

	overlaps    int      // rounds in a row in which another stream at the target has had a subject that this one needs
	restorer    restorer // for the consumers of a Tidewire source
	restoreMode restoreMode
	reporter    reporter
	notes       notes

	mu         sync.Mutex // guards the fields below
	partitions []partition
	unstable   uint64 // see Stream.Unstable
	progress   Progress
}

// partition says how far the copy of a partition is.
type partition struct {
	at      uint64          // the end offset at the target
	want    Range           // the offsets at the source
	skipped offsets.Skipped // the offsets that recoveries have skipped at the source
	trimmed uint64          // the start offset that trim has last set
}

// Progress says how far a mirror is.
type Progress struct {
	Known     bool      // the mirror has seen both sides
	Copied    uint64    // records, by this Mirror
	Behind    uint64    // offsets that the source had and the target lacks; some may have no record
	AsOf      time.Time // the target has what the source had at this time; zero: not known yet
	Complete  time.Time // the same, with the consumers
	Consumers int       // whose positions were copied
	Err       error     // of the last round
}

// Progress returns how far the mirror is.
func (m *Mirror) Progress() Progress {
	m.mu.Lock()
	defer m.mu.Unlock()
	p := m.progress
	p.Behind = m.unstable
	for _, part := range m.partitions {
		p.Behind += part.skipped.Records(max(part.at, part.want.Start), part.want.End)
	}
	return p
}

// update calls change while it holds m.mu.
func (m *Mirror) update(change func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change()
}

// notes remembers, by key, which notes the user has seen.
type notes struct{ told sync.Map }

// once tells the user something, unless it has told something with this key before.
func (n *notes) once(tell func(string), key, format string, args ...any) {
	if _, told := n.told.LoadOrStore(key, true); !told {
		tell(fmt.Sprintf(format, args...))
	}
}

func (m *Mirror) note(key, format string, args ...any) { m.notes.once(m.Note, key, format, args...) }

func (m *Mirror) streams() adminv1.StreamServiceClient {
	return adminv1.NewStreamServiceClient(m.Target.Admin)
}

// Find looks for the mirror at the target, and returns where it was copied from. Errors: ErrNoMirror; one with the code
// NotFound.
func (m *Mirror) Find(ctx context.Context) (source string, err error) {
	got, err := m.streams().GetStream(ctx, &adminv1.GetStreamRequest{Name: m.Name, Id: m.targetStream.GetId()})
	switch {
	case err != nil:
		return "", atTarget(err)
	case got.Stream.DeleteTime != nil:
		return "", atTarget(status.Error(codes.NotFound, "the stream was deleted"))
	case got.Stream.Mirror == nil:
		return "", ErrNoMirror
	}
	m.targetStream = got.Stream
	return m.targetStream.Mirror.Source, nil
}

// ErrNeedsNATS means that the source has consumers of NATS clients, and there is no TargetNATS.
var ErrNeedsNATS = errors.New("the stream has durable consumers of NATS clients")

// Create creates the mirror at the target, unless it exists. source says where the source is. With replicas 0, the
// target decides.
//
// Errors: ErrRefused, ErrNeedsNATS, ErrNoMirror, ErrAnew. Nothing is created then.
func (m *Mirror) Create(ctx context.Context, source string, replicas int) (created bool, err error) {
	st, err := m.Source.Describe(ctx)
	if err != nil {
		return false, atSource(err)
	}
	_, findErr := m.Find(ctx)
	switch {
	case findErr == nil:
		if err := m.checkOrigin(ctx, st); err != nil {
			return false, err
		}
	case status.Code(findErr) != codes.NotFound && status.Code(findErr) != codes.PermissionDenied:
		// A user with rights to only some subjects is not told that a stream does not exist. CreateStream then decides.
		return false, findErr
	}
	if source, isNATS := m.Source.(*natsSource); isNATS && m.TargetNATS == nil && !m.SkipConsumers {
		consumers, err := source.Consumers(ctx)
		if err != nil {
			return false, atSource(err)
		}
		if len(consumers) > 0 {
			return false, ErrNeedsNATS
		}
	}
	if findErr == nil { // the mirror exists
		return false, nil
	}
	want := proto.CloneOf(st.Settings)
	want.Name = m.Name
	want.Partitions = uint32(len(st.Ranges))
	want.Replicas = uint32(replicas)
	want.Sealed = false
	want.Restoring = true
	want.MaxRecordBytes = 0 // see adaptLimit
	want.Mirror = &adminv1.Mirror{Source: source, Origin: st.Origin, Settings: digest(st)}
	request := &adminv1.CreateStreamRequest{Stream: want, JetstreamConfig: string(st.JetStream), RequestId: rand.Text()}
	made, err := m.streams().CreateStream(ctx, request)
	if info := errorinfo.Decode(err); info.Field == "jetstream_config" {
		return false, fmt.Errorf("a setting of the stream: %w: %s", ErrRefused, info.What)
	}
	m.targetStream = made.GetStream()
	m.fresh = true
	return err == nil, atTarget(err)
}

// digest returns a hash of the settings that a mirror copies only when it is created. It shows whether they have
// changed at the source since.
func digest(st *Stream) string {
	s := st.Settings
	text := fmt.Append(nil, s.Retention.GetMaxAge().AsDuration(), s.Retention.GetMaxBytes(),
		s.Retention.GetMaxRecords(), s.KeepLatest,
		withoutField(cmp.Or(string(st.JetStream), s.NatsSettings), "subjects"))
	// Add cleanup.policy=compact,delete only if no limit implies it. So the digests that mirrors with a limit have
	// stored stay valid.
	if s.KafkaCompactDelete && proto.Size(s.Retention) == 0 {
		text = append(text, " compact,delete"...)
	}
	sum := sha256.Sum256(text)
	return fmt.Sprintf("%x", sum[:8])
}

func withoutField(config, name string) string {
	rest, _ := portableConfig([]byte(config), name) // empty for a stream without such settings
	return string(rest)
}

// maxPermanentFailures is in how many rounds in a row a permanent error must occur before it ends the mirror. One
// is not enough, because a node that lags can cause such an error too.
const maxPermanentFailures = 3

// Run makes rounds, with a pause between them. It calls after at the end of each round that had no permanent error.
// It returns nil when the mirror was promoted, and an error if ctx ends or permanent errors persist.
func (m *Mirror) Run(ctx context.Context, pause time.Duration, after func()) error {
	defer m.startReports(ctx)()
	failures := 0 // permanent errors in a row
	for {
		err := m.Round(ctx)
		failures++
		if !isPermanent(err) {
			failures = 0
		}
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, ErrNoMirror):
			return nil
		case failures == maxPermanentFailures:
			return err
		case failures == 0:
			after()
		}
		backoff.Sleep(ctx, pause)
	}
}

// withRetry, and so Once, makes at most onceRounds attempts. It needs several, because a leader may change, or
// another mirror may write at the same time.
const (
	onceRounds = 10
	oncePause  = 500 * time.Millisecond
)

// Once makes rounds until one succeeds.
func (m *Mirror) Once(ctx context.Context) error {
	defer m.startReports(ctx)()
	m.restoreMode = sendAll
	return withRetry(ctx, func() error {
		m.keys.due = time.Time{}
		return m.Round(ctx)
	})
}

// Round copies what the source has at this moment.
func (m *Mirror) Round(ctx context.Context) (err error) {
	defer func() {
		m.update(func() { m.progress.Err = err })
		if err != nil {
			m.checkedSession = ""
		}
	}()
	if _, err := m.Find(ctx); err != nil {
		return err
	}
	// The native client learns of the other nodes with its first question, and needs them if its node fails.
	if !m.knowsNodes {
		asking, cancel := context.WithTimeout(ctx, requestTime)
		_, err := m.Target.Client.Stream(asking, m.Name)
		cancel()
		m.knowsNodes = err == nil
	}
	// Fetch the consumers before the end offsets, so that this round copies all records that they have acked. If that
	// fails, the records are still copied.
	asked := time.Now()
	copyConsumers := m.planConsumers(ctx)
	began := time.Now()
	st, err := m.Source.Describe(ctx)
	if err != nil {
		return atSource(err)
	}
	if err := m.copyRecords(ctx, st, began); err != nil {
		return err
	}
	if err := copyConsumers(); err != nil {
		return err
	}
	m.noteComplete(asked)
	if m.sourceStream.Consumed {
		return m.trim(ctx)
	}
	return m.checkKeys(ctx)
}

// copyRecords copies the settings and records of the source. st describes the source at some time after began.
func (m *Mirror) copyRecords(ctx context.Context, st *Stream, began time.Time) error {
	if err := m.acceptSource(ctx, st); err != nil {
		return err
	}
	m.register(ctx)
	if err := m.adapt(ctx); err != nil {
		return err
	}
	session := m.sourceStream.Origin + ", session " + m.sourceStream.Session
	if err := m.copyPartitions(ctx, m.checkedSession != session); err != nil {
		m.checkedSession = ""
		return err
	}
	m.checkedSession = session
	m.fresh = false
	m.update(func() { m.progress.AsOf = began })
	return nil
}

// acceptSource checks the origin of st, and makes st the current description of the source.
func (m *Mirror) acceptSource(ctx context.Context, st *Stream) error {
	if err := m.checkOrigin(ctx, st); err != nil {
		return err
	}
	m.sourceStream = st
	m.update(func() {
		m.unstable = st.Unstable
		for i, r := range st.Ranges {
			if i == len(m.partitions) {
				m.partitions = append(m.partitions, partition{})
			}
			m.partitions[i].want = r
			m.partitions[i].skipped = st.Skipped[i]
		}
	})
	if !m.targetStream.Mirror.Standby && digest(st) != m.targetStream.Mirror.Settings {
		m.note("settings", "the settings of the stream have changed at the source since the mirror began, "+
			"and the target does not follow them: compare both")
	}
	m.noteDifferences()
	return m.storeOrigin(ctx)
}

// adapt gives the target the largest record size, the subjects and the partitions of the source.
func (m *Mirror) adapt(ctx context.Context) error {
	follow := m.adaptLimit
	if m.targetStream.Mirror.Standby {
		follow = m.followSettings
	}
	if err := follow(ctx); err != nil {
		return err
	}
	has, wants := m.targetStream, m.sourceStream.Settings
	change := &adminv1.Stream{
		Subjects:       wants.Subjects,
		FormerSubjects: wants.FormerSubjects,
		Partitions:     uint32(len(m.sourceStream.Ranges)),
	}
	var paths []string
	if !slices.Equal(has.Subjects, wants.Subjects) {
		paths = append(paths, "subjects")
	}
	if slices.ContainsFunc(wants.FormerSubjects, func(f string) bool { return !mayHave(has, f) }) {
		paths = append(paths, "former_subjects")
	}
	if has.Partitions < change.Partitions {
		paths = append(paths, "partitions")
	}
	if len(paths) == 0 {
		return nil
	}
	err := m.change(ctx, change, paths...)
	if errorinfo.Decode(err).Reason != wire.CodeSubjectOverlap.String() || !m.targetStream.Mirror.Standby {
		m.overlaps = 0
		return err
	}
	m.releaseSubjects(ctx)
	m.overlaps++
	// The other stream may release its subjects soon. So for a few rounds, drop the status code, which would make the
	// error permanent.
	if m.overlaps <= maxPermanentFailures {
		return errors.New(err.Error())
	}
	return err
}

// change updates the stream at the target, unless somebody else has changed it since the mirror last read it.
func (m *Mirror) change(ctx context.Context, to *adminv1.Stream, paths ...string) (err error) {
	m.targetStream, err = m.Target.update(ctx, m.targetStream, to, paths...)
	return atTarget(err)
}
