package wire

import (
	"encoding/binary"
	"time"
)

// Select says which streams a METADATA asks for.
type Select uint8

// These are the selections of version 1.
const (
	SelectAll     Select = 0 // every stream; Name is empty
	SelectStream  Select = 1 // the stream with that name
	SelectSubject Select = 2 // the stream that captures that subject
	SelectFilter  Select = 3 // every stream that captures a subject which the filter matches
)

// Metadata is the body of METADATA. TOPOLOGY answers it.
//
//	Select u8 | Name string | Create bool
//
// If Watch is set, the body has version 1 (FeatureWatch), and the same fields. Select must be SelectFilter. The
// conversation goes on after the answer: the node sends another TOPOLOGY whenever a stream that matches appears or
// changes, until UNSUBSCRIBE.
type Metadata struct {
	Select Select
	Name   string
	Create bool // with SelectSubject: if no stream captures the subject, create one if the node allows it (dev)
	Watch  bool // the client wants to learn of later changes, too (version 1)
}

// AppendTo appends a METADATA frame.
func (m *Metadata) AppendTo(dst []byte, corr uint32) []byte {
	version := uint8(0)
	if m.Watch {
		version = 1
	}
	dst, at := beginVersion(dst, OpMetadata, version, 0, corr)
	dst = append(dst, byte(m.Select))
	dst = appendString(dst, m.Name)
	dst = appendBool(dst, m.Create)
	return end(dst, at)
}

// Decode decodes the body of a METADATA of version 0.
func (m *Metadata) Decode(body []byte) error { return m.DecodeVersion(body, 0) }

// DecodeVersion decodes the body of a METADATA of the given version, 0 or 1.
func (m *Metadata) DecodeVersion(body []byte, version uint8) error {
	d := decoder{what: "METADATA", b: body}
	m.Select = Select(d.u8("select"))
	m.Name = d.string("name")
	m.Create = d.bool("create")
	m.Watch = version == 1
	switch {
	case d.err != nil:
	case m.Select > SelectFilter:
		d.fail("select %d is undefined", m.Select)
	case m.Select == SelectAll && m.Name != "":
		d.fail("a name with select 0 (all)")
	case m.Watch && m.Select != SelectFilter:
		d.fail("select %d cannot be watched", m.Select)
	case m.Create && m.Select != SelectSubject:
		d.fail("create without a subject")
	}
	return d.done()
}

// Topology is the body of TOPOLOGY. As the answer to METADATA, it has everything that was asked for. If the node sends
// it with Corr 0, it has only the changes. An answer may have several frames; all except the last have FlagMore.
//
//	MapVersion uvarint | nodes: uvarint count, NodeInfo… | streams: uvarint count, StreamInfo…
type Topology struct {
	// Version of the body: 0, or 1 to 5 with FeatureReplicas, FeatureSkipped, FeatureZones, FeatureLastTime and
	// FeatureLarge; set it before encoding or decoding.
	Version    uint8
	MapVersion uint64 // version of the catalog; grows with each change
	Nodes      []NodeInfo
	Streams    []StreamInfo
}

// NodeInfo is one node of the cluster.
//
//	ID uvarint | Address string | Bits u8
//
// In version 3 of the body, Zone string follows.
type NodeInfo struct {
	ID      uint64
	Address string // host:port for clients
	Bits    NodeBits
	Zone    string // version 3; empty if the node has none
}

// NodeBits describe a node. Undefined bits are zero.
type NodeBits uint8

// The bits of version 1.
const (
	NodeSelf     NodeBits = 1 // the node that sent the frame
	NodeDraining NodeBits = 2 // it stops or is cut off from the other nodes: ask another one
)

// StreamInfo describes one stream and says where its partitions are.
//
//	ID uvarint | Name string | Bits u8 | MapVersion uvarint | Created uvarint (Unix ms) | Replicas u8 |
//	MaxAge uvarint (ms) | MaxBytes uvarint | MaxRecords uvarint | subjects: uvarint count, string… |
//	partitions: uvarint count, PartitionInfo…
//
// In version 5 of the body, RecordLimit uvarint follows.
type StreamInfo struct {
	ID         uint64
	Name       string
	Bits       StreamBits
	MapVersion uint64 // version of its partitions; OPEN must contain it
	Created    uint64 // Unix ms
	Replicas   uint8
	Retention  Retention
	Subjects   []string        // the filters of the stream; at most MaxStreamSubjects
	Partitions []PartitionInfo // at most MaxPartitions

	RecordLimit RecordLimit // version 5
}

// StreamBits describe a stream. Undefined bits are zero.
type StreamBits uint8

// StreamDeleted marks a stream that is deleted but not yet purged.
const StreamDeleted StreamBits = 1

// StreamScattered marks a stream whose keys may be in any partition. It needs version 3 and FeatureScattered.
const StreamScattered StreamBits = 2

// StreamCompacted marks a stream that keeps only the newest records of each key. It needs version 3 and FeatureCompacted.
const StreamCompacted StreamBits = 4

// Retention limits how much a partition keeps. 0 means no limit.
type Retention struct {
	MaxAge     time.Duration // whole ms
	MaxBytes   uint64        // for each partition
	MaxRecords uint64        // for each partition
}

func (r Retention) append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, wholeMs(r.MaxAge))
	dst = binary.AppendUvarint(dst, r.MaxBytes)
	return binary.AppendUvarint(dst, r.MaxRecords)
}

func (d *decoder) retention() (r Retention) {
	r.MaxAge = d.longMs("max age")
	r.MaxBytes = d.uvarint("max bytes")
	r.MaxRecords = d.uvarint("max records")
	return r
}

// PartitionInfo describes one partition as the answering node sees it. Its place in the list is its number.
//
//	Leader uvarint | Epoch uvarint | Start uvarint | HighWatermark uvarint | Bytes uvarint
//
// In version 1 of the body, this field follows:
//
//	replicas: uvarint count, uvarint…
//
// Version 2 adds:
//
//	Skipped uvarint
//
// Version 4 adds:
//
//	LastTime uvarint (Unix ms)
type PartitionInfo struct {
	Leader        uint64 // node id; 0 if none is known
	Epoch         uint64 // leader epoch
	Start         uint64 // log start offset
	HighWatermark uint64
	Bytes         uint64 // on this node's disk; 0 if it holds no replica

	Replicas NodeList // version 1: the nodes that have a replica
	Skipped  uint64   // version 2: offsets in [Start, HighWatermark) that were skipped after a loss
	LastTime uint64   // version 4: no record below HighWatermark was stored later, Unix ms; 0 if unknown
}

// NodeList is a list of at most MaxReplicas node ids. Unlike a slice it can be compared with ==, and so can a
// PartitionInfo. The zero value is empty.
type NodeList struct{ uvarints string }

// NodeListOf returns a list of the first MaxReplicas ids.
func NodeListOf(ids ...uint64) NodeList {
	var b []byte
	for _, id := range ids[:min(len(ids), MaxReplicas)] {
		b = binary.AppendUvarint(b, id)
	}
	return NodeList{string(b)}
}

// IDs returns the ids in a new slice.
func (l NodeList) IDs() (ids []uint64) {
	for b := []byte(l.uvarints); len(b) > 0; {
		id, n := binary.Uvarint(b)
		ids = append(ids, id)
		b = b[n:]
	}
	return ids
}

// AppendTo appends one TOPOLOGY frame.
func (t *Topology) AppendTo(dst []byte, corr uint32, flags Flags) []byte {
	dst, at := beginVersion(dst, OpTopology, t.Version, flags, corr)
	dst = binary.AppendUvarint(dst, t.MapVersion)
	dst = binary.AppendUvarint(dst, uint64(len(t.Nodes)))
	for i := range t.Nodes {
		n := &t.Nodes[i]
		dst = binary.AppendUvarint(dst, n.ID)
		dst = appendText(dst, n.Address, MaxText)
		dst = append(dst, byte(n.Bits))
		if t.Version > 2 {
			dst = appendText(dst, n.Zone, MaxText)
		}
	}
	dst = binary.AppendUvarint(dst, uint64(len(t.Streams)))
	for i := range t.Streams {
		dst = t.Streams[i].append(dst, t.Version)
	}
	return end(dst, at)
}

// topologyFrame is the size after which AppendFrames begins another frame, in bytes.
const topologyFrame = 256 << 10

// AppendFrames appends the topology as one or more TOPOLOGY frames, which fit into
// any frame limit. The first one has all nodes. All except the last have FlagMore.
func (t *Topology) AppendFrames(dst []byte, corr uint32) []byte {
	part := Topology{Version: t.Version, MapVersion: t.MapVersion, Nodes: t.Nodes}
	size, first := 0, 0
	for i := range t.Streams {
		s := &t.Streams[i]
		size += 64 + len(s.Name) + 30*len(s.Partitions)
		for _, subject := range s.Subjects {
			size += 2 + len(subject)
		}
		if t.Version > 0 {
			for _, p := range s.Partitions {
				size += 1 + len(p.Replicas.uvarints)
				if t.Version > 1 {
					size += 2 * binary.MaxVarintLen64
				}
			}
		}
		if size >= topologyFrame && i+1 < len(t.Streams) {
			part.Streams = t.Streams[first : i+1]
			dst = part.AppendTo(dst, corr, FlagMore)
			part.Nodes = nil
			size = 0
			first = i + 1
		}
	}
	part.Streams = t.Streams[first:]
	return part.AppendTo(dst, corr, 0)
}

func (s *StreamInfo) append(dst []byte, version uint8) []byte {
	dst = binary.AppendUvarint(dst, s.ID)
	dst = appendString(dst, s.Name)
	dst = append(dst, byte(s.Bits))
	dst = binary.AppendUvarint(dst, s.MapVersion)
	dst = binary.AppendUvarint(dst, s.Created)
	dst = append(dst, s.Replicas)
	dst = s.Retention.append(dst)
	dst = binary.AppendUvarint(dst, uint64(len(s.Subjects)))
	for _, subject := range s.Subjects {
		dst = appendString(dst, subject)
	}
	dst = binary.AppendUvarint(dst, uint64(len(s.Partitions)))
	for _, p := range s.Partitions {
		dst = binary.AppendUvarint(dst, p.Leader)
		dst = binary.AppendUvarint(dst, p.Epoch)
		dst = binary.AppendUvarint(dst, p.Start)
		dst = binary.AppendUvarint(dst, p.HighWatermark)
		dst = binary.AppendUvarint(dst, p.Bytes)
		if version == 0 {
			continue
		}
		dst = binary.AppendUvarint(dst, uint64(len(p.Replicas.IDs())))
		dst = append(dst, p.Replicas.uvarints...)
		if version > 1 {
			dst = binary.AppendUvarint(dst, p.Skipped)
		}
		if version > 3 {
			dst = binary.AppendUvarint(dst, p.LastTime)
		}
	}
	if version > 4 {
		dst = binary.AppendUvarint(dst, uint64(s.RecordLimit))
	}
	return dst
}

// Decode decodes the body of a TOPOLOGY of version t.Version.
func (t *Topology) Decode(body []byte) error {
	d := decoder{what: "TOPOLOGY", b: body}
	*t = Topology{Version: t.Version, MapVersion: d.uvarint("map version")}
	nodes := d.count("nodes", 3)
	t.Nodes = sized[NodeInfo](nodes)
	for range nodes {
		n := NodeInfo{ID: d.uvarint("node id"), Address: d.text("address", MaxText), Bits: NodeBits(d.u8("node bits"))}
		if t.Version > 2 {
			n.Zone = d.text("zone", MaxText)
		}
		if n.Bits&^(NodeSelf|NodeDraining) != 0 {
			d.fail("undefined node bits %#x", uint8(n.Bits))
		}
		if d.err != nil {
			return d.err
		}
		t.Nodes = append(t.Nodes, n)
	}
	streams := d.count("streams", 11)
	t.Streams = sized[StreamInfo](streams)
	for range streams {
		s := d.stream(t.Version)
		if d.err != nil {
			return d.err
		}
		t.Streams = append(t.Streams, s)
	}
	return d.done()
}

func (d *decoder) stream(version uint8) (s StreamInfo) {
	s.ID = d.uvarint("stream id")
	s.Name = d.string("stream name")
	s.Bits = StreamBits(d.u8("stream bits"))
	s.MapVersion = d.uvarint("stream map version")
	s.Created = d.uvarint("created")
	s.Replicas = d.u8("replicas")
	s.Retention = d.retention()
	s.Subjects = d.subjects()
	other := s.Bits &^ StreamDeleted
	unknown := other&^(StreamScattered|StreamCompacted) != 0
	tooNew := other != 0 && version < 3
	if unknown || tooNew {
		d.fail("undefined stream bits %#x", uint8(s.Bits))
	}
	n := d.count("partitions", 5)
	if n > MaxPartitions {
		d.fail("%d partitions, limit %d", n, MaxPartitions)
		return s
	}
	s.Partitions = sized[PartitionInfo](n)
	for range n {
		p := PartitionInfo{
			Leader:        d.uvarint("leader"),
			Epoch:         d.uvarint("epoch"),
			Start:         d.uvarint("log start"),
			HighWatermark: d.uvarint("high watermark"),
			Bytes:         d.uvarint("bytes"),
		}
		if version > 0 {
			p.Replicas = NodeListOf(d.replicas()...)
		}
		if version > 1 {
			p.Skipped = d.uvarint("skipped offsets")
		}
		if version > 3 {
			p.LastTime = d.uvarint("last time")
		}
		s.Partitions = append(s.Partitions, p)
	}
	if version > 4 {
		s.RecordLimit = RecordLimit(d.uvarint32("record limit"))
	}
	return s
}

func (d *decoder) replicas() []uint64 {
	n := d.count("replicas", 1)
	if n > MaxReplicas {
		d.fail("%d replicas, limit %d", n, MaxReplicas)
		return nil
	}
	ids := sized[uint64](n)
	for range n {
		ids = append(ids, d.uvarint("replica"))
	}
	return ids
}

func (d *decoder) subjects() (out []string) {
	n := d.count("subjects", 2)
	if n > MaxStreamSubjects {
		d.fail("%d subjects, limit %d", n, MaxStreamSubjects)
		return nil
	}
	out = sized[string](n)
	for range n {
		if s := d.text("subject", MaxSubject); s != "" {
			out = append(out, s)
		} else {
			d.fail("an empty subject")
		}
	}
	return out
}

// sized returns an empty slice with room for n items, or nil if n is 0.
func sized[T any](n int) []T {
	if n == 0 {
		return nil
	}
	return make([]T, 0, n)
}

// CreateStream is the body of STREAM_CREATE. A TOPOLOGY with the new stream answers it.
//
//	Name string | Partitions uvarint | Replicas u8 | MaxAge uvarint (ms) | MaxBytes uvarint |
//	MaxRecords uvarint | subjects: uvarint count, string…
//
// If KeepLatest is set, the body has version 1 (FeatureLatest), and this field follows:
//
//	KeepLatest uvarint
type CreateStream struct {
	Name       string
	Partitions uint32 // 0 means 1; at most MaxPartitions
	Replicas   uint8  // 0 means the cluster's default
	Retention  Retention
	Subjects   []string // filters, at most MaxStreamSubjects; if there are none, Name and Name.>
	KeepLatest uint32   // keep only that many records of each key, at most MaxKeepLatest; 0 keeps all (version 0)
}

// MaxKeepLatest is the largest value of KeepLatest.
const MaxKeepLatest = 64

// LeastRateLimit is the lowest rate limit of a stream, in bytes a second.
const LeastRateLimit = 1 << 10

// A stream remembers the ids of records for at least MinIDWindow. The admin API can raise that up to MaxIDWindow.
const (
	MinIDWindow = 2 * time.Minute
	MaxIDWindow = 365 * 24 * time.Hour
)

// AppendTo appends a STREAM_CREATE frame.
func (c *CreateStream) AppendTo(dst []byte, corr uint32) []byte {
	version := uint8(0)
	if c.KeepLatest > 0 {
		version = 1
	}
	dst, at := beginVersion(dst, OpCreate, version, 0, corr)
	dst = appendString(dst, c.Name)
	dst = binary.AppendUvarint(dst, uint64(c.Partitions))
	dst = append(dst, c.Replicas)
	dst = c.Retention.append(dst)
	dst = binary.AppendUvarint(dst, uint64(len(c.Subjects)))
	for _, s := range c.Subjects {
		dst = appendString(dst, s)
	}
	if version > 0 {
		dst = binary.AppendUvarint(dst, uint64(c.KeepLatest))
	}
	return end(dst, at)
}

// Decode decodes the body of a STREAM_CREATE of version 0.
func (c *CreateStream) Decode(body []byte) error { return c.DecodeVersion(body, 0) }

// DecodeVersion decodes the body of a STREAM_CREATE of the given version, 0 or 1.
func (c *CreateStream) DecodeVersion(body []byte, version uint8) error {
	d := decoder{what: "STREAM_CREATE", b: body}
	c.Name = d.string("name")
	c.Partitions = d.uvarint32("partitions")
	c.Replicas = d.u8("replicas")
	c.Retention = d.retention()
	c.Subjects = d.subjects()
	c.KeepLatest = 0
	if version > 0 {
		c.KeepLatest = d.uvarint32("keep latest")
		if d.err == nil && (c.KeepLatest == 0 || c.KeepLatest > MaxKeepLatest) {
			d.fail("keep latest %d is not 1 to %d", c.KeepLatest, MaxKeepLatest)
		}
	}
	return d.done()
}

// DeleteStream is the body of STREAM_DELETE. OK answers it.
//
//	Name string | Purge bool
type DeleteStream struct {
	Name  string
	Purge bool // delete the data now, not after the grace time
}

// AppendTo appends a STREAM_DELETE frame.
func (s *DeleteStream) AppendTo(dst []byte, corr uint32) []byte {
	dst, at := begin(dst, OpDelete, 0, corr)
	dst = appendString(dst, s.Name)
	dst = appendBool(dst, s.Purge)
	return end(dst, at)
}

// Decode decodes the body of a STREAM_DELETE.
func (s *DeleteStream) Decode(body []byte) error {
	d := decoder{what: "STREAM_DELETE", b: body}
	s.Name = d.string("name")
	s.Purge = d.bool("purge")
	return d.done()
}
