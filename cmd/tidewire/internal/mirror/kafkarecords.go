package mirror

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/internal/interop/kafkarecord"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// fetchBytes is how much a fetch asks for. Kafka sends the first batch also if it is larger.
	fetchBytes = 1 << 20
	// unpackBytes is how much of a fetch is decompressed before the rest waits for the next one.
	unpackBytes = 16 << 20
)

// Read implements Source with one Kafka fetch from the partition's leader. The topic id and the leader epoch in the
// request ensure that the log is the one that Describe has seen.
func (s *kafkaSource) Read(
	ctx context.Context, st *Stream, partition int, from, end uint64,
) ([]wire.Run, uint64, error) {
	metadata := &st.topic.partitions[partition]
	one := kmsg.NewFetchRequestTopicPartition()
	one.Partition = metadata.Partition
	one.CurrentLeaderEpoch = metadata.LeaderEpoch
	one.FetchOffset = int64(from)
	one.PartitionMaxBytes = fetchBytes
	request := kmsg.NewPtrFetchRequest()
	request.IsolationLevel = readCommitted
	request.MinBytes = 1
	request.MaxBytes = fetchBytes
	request.MaxWaitMillis = 500
	request.Topics = []kmsg.FetchRequestTopic{{
		Topic:      s.name,
		TopicID:    st.topic.id,
		Partitions: []kmsg.FetchRequestTopicPartition{one},
	}}
	answer, err := s.ask(ctx, s.client.Broker(int(metadata.Leader)), request)
	if err != nil {
		return nil, 0, err
	}
	got := answer.(*kmsg.FetchResponse)
	if err := codeError(got.ErrorCode, "partition %d", partition); err != nil {
		return nil, 0, err
	}
	if len(got.Topics) != 1 || len(got.Topics[0].Partitions) != 1 {
		return nil, 0, fmt.Errorf("partition %d: the broker has sent nothing; a quota may hold the mirror back", partition)
	}
	raw := &got.Topics[0].Partitions[0]
	options := kgo.ProcessFetchPartitionOpts{Offset: int64(from), IsolationLevel: kgo.ReadCommitted()}
	decompressor := &limitedDecompressor{Decompressor: s.decompressor, left: unpackBytes}
	fetched, next := kgo.ProcessFetchPartition(options, raw, decompressor, nil)
	if err := fetched.Err; err != nil && !errors.Is(err, errEnough) { // next may be after a batch that was not read
		return nil, 0, kafkaError(fmt.Sprintf("partition %d from offset %d", partition, from), err)
	}
	p := packer{topic: s.name, now: time.Now().UnixMilli(), batches: raw.RecordBatches}
	p.exactTimes = st.Settings.GetKeepLatest() > 0 && len(st.topic.partitions) > 1
	for _, r := range fetched.Records {
		if uint64(r.Offset) >= end {
			break
		}
		err := p.add(r)
		if err != nil && uint64(r.Offset) > from { // the target gets all before this record first
			return p.finish(), uint64(r.Offset), nil
		} else if err != nil {
			return nil, 0, &unfitError{
				partition: partition,
				offset:    from,
				time:      r.Timestamp,
				subject:   s.name,
				key:       r.Key,
				value:     r.Value,
				headers:   p.headers,
				why:       err,
			}
		}
	}
	return p.finish(), min(uint64(next), end), nil
}

var errEnough = errors.New("enough is decompressed")

// limitedDecompressor returns errEnough for every further batch once it has produced a given number of bytes.
type limitedDecompressor struct {
	kgo.Decompressor
	left int
}

func (r *limitedDecompressor) Decompress(src []byte, codec kgo.CompressionCodecType) ([]byte, error) {
	if r.left <= 0 {
		return nil, errEnough
	}
	out, err := r.Decompressor.Decompress(src, codec)
	r.left -= len(out)
	return out, err
}

// packer converts the Kafka records of one fetch into runs of Tidewire batches. One Kafka batch becomes one batch,
// unless it has offset gaps or is too large.
//
// The time of a run is that of its newest record, so that retention deletes no record early, and a seek by time
// skips none. It is never in the future, because the target's times cannot go back afterwards.
type packer struct {
	topic   string
	now     int64  // Unix ms
	batches []byte // the rest of the raw fetch: the Kafka batches that begin after the last added record
	runs    []wire.Run
	// exactTimes begins a run whenever the time rises. If several partitions have a key, the times of the runs decide
	// which value counts.
	exactTimes bool

	builder    wire.Builder
	open       wire.Run // the run that builder is filling; it has no Batches yet
	count      uint64   // records in open
	compressed bool
	converter  kafkarecord.Converter
	headers    []wire.Header // scratch
}

// add adds the next record. After an error, the packer has all records before it.
func (p *packer) add(r *kgo.Record) error {
	if p.beginsBatch(r.Offset) || uint64(r.Offset) != p.open.Base+p.count {
		p.finish()
	}
	p.headers = p.headers[:0]
	for _, h := range r.Headers {
		p.headers = append(p.headers, wire.Header{Name: []byte(h.Key), Value: h.Value})
	}
	record := kafkarecord.Record{Time: -1, Key: r.Key, Value: r.Value, Headers: p.headers}
	if r.Attrs.TimestampType() >= 0 { // the oldest format has no times
		record.Time = millisOf(r.Timestamp)
	}
	at := record.Time
	if at < 0 || at > p.now {
		at = p.now
	}
	if p.exactTimes && uint64(at) > p.open.Time {
		p.finish()
	}
	for {
		if p.count == 0 {
			p.builder.Reset(nil, wire.MaxBatch)
			p.builder.AllowLarge()
			p.open = wire.Run{Base: uint64(r.Offset)}
			p.compressed = r.Attrs.CompressionType() != 0
		}
		err := p.converter.Append(&p.builder, p.topic, &record)
		if err == nil {
			break
		} else if !errors.Is(err, wire.ErrFull) {
			return err
		}
		p.finish()
	}
	p.open.Time = max(p.open.Time, uint64(at))
	p.count++
	return nil
}

// millisOf returns the timestamp that Kafka has sent. franz-go multiplies it by 10^6 = 2^6 * 15625 in an int64, which
// overflows after the year 2262. The inverse of 15625 modulo 2^64 undoes that for all timestamps of up to 58 bits.
func millisOf(t time.Time) int64 {
	const inverse = 0x790fb65668c26139
	return int64(uint64(t.UnixNano())*inverse) >> 6
}

// beginsBatch reports whether one of Kafka's batches begins after the last record, and at or before this offset.
func (p *packer) beginsBatch(offset int64) (begins bool) {
	const head = 8 + 4 // the first offset, and the length of the rest
	for len(p.batches) >= head && int64(binary.BigEndian.Uint64(p.batches)) <= offset {
		size := head + uint64(binary.BigEndian.Uint32(p.batches[8:]))
		p.batches = p.batches[min(size, uint64(len(p.batches))):]
		begins = true
	}
	return begins
}

// finish ends the open batch, and returns all runs.
func (p *packer) finish() []wire.Run {
	if p.count > 0 {
		p.open.Batches = p.builder.Finish(0, p.compressed)
		p.count = 0
		p.runs = append(p.runs, p.open)
	}
	return p.runs
}
