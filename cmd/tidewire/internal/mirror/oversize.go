package mirror

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"time"
	"unicode/utf8"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// unfitError reports a Kafka or NATS record that no stream can store, usually because it exceeds wire.MaxRecord. It
// carries the record, so that the mirror can save it to files (--oversize) and continue. Source.Read returns this
// error only for the first record of a read.
type unfitError struct {
	partition int
	offset    uint64
	sequence  uint64 // at a NATS source; 0 for Kafka
	time      time.Time
	subject   string // or the topic
	key       []byte // a nil key, value or value of a header is Kafka's null
	value     []byte
	headers   []wire.Header
	why       error
}

func (e *unfitError) name() string {
	if e.sequence > 0 {
		return fmt.Sprintf("message %d", e.sequence)
	}
	return fmt.Sprintf("the record at offset %d of partition %d", e.offset, e.partition)
}

func (e *unfitError) Error() string {
	return fmt.Sprintf("%s: %v: %v; the mirror has all records of the partition before it. "+
		"To save it in files and continue after it, add --oversize DIR", e.name(), ErrRefused, e.why)
}

func (e *unfitError) Unwrap() error { return ErrRefused }

// savedRecord is the JSON file of a saved record. Bytes are in base64.
type savedRecord struct {
	Stream    string        `json:"stream"`
	Origin    string        `json:"origin"`
	Partition int           `json:"partition"`
	Offset    uint64        `json:"offset"`
	Sequence  uint64        `json:"sequence,omitempty"`
	Time      int64         `json:"time_ms"`
	Subject   string        `json:"subject"`
	Key       []byte        `json:"key_base64"`
	Headers   []savedHeader `json:"headers"`
	ValueFile *string       `json:"value_file"` // null for a tombstone of Kafka
	Bytes     int           `json:"value_bytes"`
	Sum       string        `json:"value_sha256"`
	Reason    string        `json:"reason"`

	RawSubject []byte `json:"subject_base64,omitempty"` // if it is not UTF-8
}

type savedHeader struct {
	Name    string `json:"name"`
	RawName []byte `json:"name_base64,omitempty"` // if it is not UTF-8
	Value   []byte `json:"value_base64"`
}

// bytesIfNotUTF8 returns the bytes of s if JSON cannot represent it as a string, and otherwise nil.
func bytesIfNotUTF8(s string) []byte {
	if utf8.ValidString(s) {
		return nil
	}
	return []byte(s)
}

// savedPrefix returns the directory for the saved records of this source. A recreated source gets another one.
func (m *Mirror) savedPrefix() string {
	sum := sha256.Sum256([]byte(m.sourceStream.Origin))
	return fmt.Sprintf("%s-%x/", m.Name, sum[:4])
}

// save stores a record in Oversize, as a value file and a JSON description, and returns when both are durable. It
// writes the description last, so a described value is always complete.
func (m *Mirror) save(ctx context.Context, e *unfitError) error {
	name := fmt.Sprintf("%s%d-%d", m.savedPrefix(), e.partition, e.offset)
	s := savedRecord{
		Stream:     m.Name,
		Origin:     m.sourceStream.Origin,
		Partition:  e.partition,
		Offset:     e.offset,
		Sequence:   e.sequence,
		Time:       millisOf(e.time),
		Subject:    e.subject,
		RawSubject: bytesIfNotUTF8(e.subject),
		Key:        e.key,
		Headers:    []savedHeader{},
		Bytes:      len(e.value),
		Sum:        fmt.Sprintf("%x", sha256.Sum256(e.value)),
		Reason:     e.why.Error(),
	}
	for _, h := range e.headers {
		s.Headers = append(s.Headers, savedHeader{
			Name:    string(h.Name),
			RawName: bytesIfNotUTF8(string(h.Name)),
			Value:   h.Value,
		})
	}
	var err error
	isKafkaTombstone := e.value == nil && e.sequence == 0
	if !isKafkaTombstone {
		s.ValueFile = new(fmt.Sprintf("%d-%d.value", e.partition, e.offset))
		err = objects.PutBytes(ctx, m.Oversize, name+".value", e.value)
	}
	if err == nil {
		description, _ := json.MarshalIndent(s, "", "  ") // these types always encode
		err = objects.PutBytes(ctx, m.Oversize, name+".json", append(description, '\n'))
	}
	if err != nil {
		return fmt.Errorf("%s cannot be saved in %s: %w", e.name(), m.Oversize, err)
	}
	m.note("saved "+name, "%s is not copied, and leaves a gap: %v; it is saved in %s as %s.json",
		e.name(), e.why, m.Oversize, name)
	return m.storeOversize(ctx)
}

// storeOversize notes at the target where records are saved, so that a promotion from any machine can say so.
func (m *Mirror) storeOversize(ctx context.Context) error {
	m.targetMu.Lock()
	defer m.targetMu.Unlock()
	if m.targetStream.Mirror.GetOversize() == m.Oversize.String() {
		return nil
	}
	err := m.change(ctx, &adminv1.Stream{Mirror: &adminv1.Mirror{Oversize: m.Oversize.String()}}, "mirror.oversize")
	if status.Code(err) != codes.PermissionDenied {
		return err
	}
	m.note("refused oversize", "the target does not remember that it lacks such records, "+
		"so give --oversize to the promotion too: %v", err)
	return nil
}

// oversizeLocation returns where the mirror has saved the records that no stream can store, or "" if there are none.
func (m *Mirror) oversizeLocation(ctx context.Context) (place string, err error) {
	place = m.targetStream.Mirror.GetOversize()
	if place != "" || m.Oversize == nil || m.sourceStream == nil {
		return place, nil
	}
	// storeOversize may have been denied, so check whether at least one saved file exists.
	for _, err := range m.Oversize.List(ctx, m.savedPrefix(), "") {
		return m.Oversize.String(), err
	}
	return "", nil
}

// readCopyable calls Source.Read, but skips a record that no stream can store. Comparisons of both sides use it.
func (c *copier) readCopyable(ctx context.Context, st *Stream, from, end uint64) ([]wire.Run, uint64, error) {
	runs, next, err := c.Source.Read(ctx, st, c.number, from, end)
	if unfit, is := errors.AsType[*unfitError](err); is {
		return nil, unfit.offset + 1, nil
	}
	return runs, next, err
}

// adaptLimit gives the target the largest record size of the source. The setting binds only publishers, after the
// promotion.
func (m *Mirror) adaptLimit(ctx context.Context) error {
	want := m.sourceStream.Settings.MaxRecordBytes
	if want == m.targetStream.MaxRecordBytes {
		return nil
	}
	return m.change(ctx, &adminv1.Stream{MaxRecordBytes: want}, "max_record_bytes")
}

// notePayload warns if NATS clients may be unable to publish the large messages that the stream takes.
func (m *Mirror) notePayload() {
	limit := int64(m.targetStream.MaxRecordBytes)
	allowed := m.TargetNATS != nil && m.TargetNATS.conn.MaxPayload() >= limit
	if m.targetStream.NatsSettings != "" && limit > wire.MaxBatch && !allowed {
		m.note("payload", "the stream takes messages of up to %s; "+
			"NATS clients can publish them only if nats.max-payload of the target's nodes is as high",
			prose.Size(uint64(limit)))
	}
}
