package wire

import (
	"encoding/binary"
	"time"
)

// Role is the role of the side that dialled.
type Role uint8

// The roles of version 1.
const (
	RoleClient Role = 1
	RolePeer   Role = 2 // another node of the cluster; then only RAFT, PING, PONG, ERROR and GOAWAY follow
)

// Features are optional abilities beyond the protocol version. Each side ignores bits that it does not know.
type Features uint32

// The features of version 1.
const (
	// FeatureConsumers adds named consumers and CONSUMED.
	FeatureConsumers Features = 1
	// FeatureReplicas adds the nodes that have a replica of each partition to TOPOLOGY,
	// and lets SUBSCRIBE name partitions. Both use version 1 of their bodies.
	FeatureReplicas Features = 2
	// FeatureConditions adds ids of records and conditions of batches: version 1 of PUBLISH, and DUPLICATES.
	FeatureConditions Features = 4
	// FeatureFilteredFetch lets FETCH name a filter, with version 1 of its body.
	FeatureFilteredFetch Features = 16
	// FeatureLatest adds streams that keep the newest records of each key: KeepLatest in STREAM_CREATE, and FETCH by key.
	FeatureLatest Features = 8
	// FeatureKeys lets a batch depend on the newest record of its key, with version 2 of PUBLISH.
	FeatureKeys Features = 32
	// FeatureDemand lets a member of a queue ask for a number of records, with version 2 of CREDIT.
	FeatureDemand Features = 64
	// FeatureNewest lets FETCH read only the newest record of each key, with version 3 of its body.
	FeatureNewest Features = 128
	// FeatureWatch lets a client learn at once of new streams and partitions, with version 1 of METADATA.
	FeatureWatch Features = 256
	// FeatureNotices tells a member of a consumer whether it continues where it was (OwnershipLost), and lets it
	// confirm that its program knows of deleted records (OutcomeNoted).
	FeatureNotices Features = 512
	// FeatureHistory lets a client read the records of a key that do not fit into one frame, with version 4 of FETCH.
	FeatureHistory Features = 1024
	// FeatureChanges tells a client that its CONSUME has changed a consumer, with a CodeConsumerExists that ends nothing.
	FeatureChanges Features = 2048
	// FeatureRates tells a client how fast it may publish (RATES), and lets the node send it a batch in pieces if it
	// may only read slowly.
	FeatureRates Features = 4096
	// FeatureDelays says that the queues of the node obey DelayHeader, and that the node refuses the header while
	// another node does not.
	FeatureDelays Features = 8192
	// FeatureSettings tells a worker the stored settings of its queue (SETTINGS), and lets it change only some of them,
	// with version 1 of CONSUME. If the queue has MaxDeliveries, the worker sends OutcomeBegun for every record.
	FeatureSettings Features = 16384
	// FeatureSkipped adds the number of skipped offsets of each partition to TOPOLOGY, in version 2 of its body.
	// It needs FeatureReplicas.
	FeatureSkipped Features = 32768
	// FeatureLinks is for long and narrow links. It adds DISTANCE, and PONGs by which each side says that bytes arrive.
	FeatureLinks Features = 65536
	// FeatureZones adds the zone of each node to TOPOLOGY, in version 3 of its body. It needs FeatureSkipped.
	FeatureZones Features = 131072
	// FeatureScattered tells a client if the keys of a stream may be in any partition: StreamScattered,
	// NextScattered and Conditions.OnlyHere.
	FeatureScattered Features = 262144
	// FeatureLag lets a member ask for the lag of its consumer: LAG and BACKLOG.
	FeatureLag Features = 524288
	// FeatureCompacted tells a client which streams are compacted: StreamCompacted.
	FeatureCompacted Features = 1048576
	// FeatureRejoin lets a member join without changing its consumer: versions 2 and 3 of CONSUME, and STORED.
	// A worker keeps its records through a leader change: CLAIMED.
	// It also gives a member one budget for its partitions: Consume.Shared, version 3 of CREDIT, and OwnershipRewound.
	FeatureRejoin Features = 2097152
	// FeaturePoll lets a worker learn that its queue has sent it all records that are ready: POLL.
	FeaturePoll Features = 4194304
	// FeatureRefusedRecords lets an ERROR about a batch name the records that it refuses: Error.Records.
	FeatureRefusedRecords Features = 8388608
	// FeaturePaused lets a member say that its application has paused: PAUSED.
	FeaturePaused Features = 16777216
	// FeatureLastTime adds the time of the last record of each partition: version 4 of TOPOLOGY.
	FeatureLastTime Features = 33554432
	// FeatureAbout lets an ERROR name what it concerns, also one that answers HELLO: Error.About.
	FeatureAbout Features = 67108864
	// FeatureHealth tells a client which nodes are sick (HEALTH).
	FeatureHealth Features = 134217728
	// FeatureLarge adds large batches, ANNOUNCE and CONTINUE, and the RecordLimit of each stream: version 5 of TOPOLOGY.
	// It needs FeatureLastTime.
	FeatureLarge Features = 268435456
	// FeaturePages lets several RECORDS answer one FETCH, with version 5 of its body.
	FeaturePages Features = 536870912
	// FeatureRenew lets a client replace its JWT on an open connection, with AUTH.
	FeatureRenew Features = 1073741824
	// FeatureBuckets lets readers of compacted streams learn of keys that go without a tombstone: version 2 of SUBSCRIBE,
	// REMOVALS, Fetch.Bucket, version 6 of FETCH, and DetailTombstonesGone for subscriptions.
	FeatureBuckets Features = 2147483648
)

// MechanismToken is the authentication mechanism for tokens. The credentials are the id of the token, _ and the secret.
const MechanismToken = "token"

// MechanismJWT is the authentication mechanism for tokens of an OIDC issuer. The credentials are the JWT.
const MechanismJWT = "jwt"

// Hello is the body of HELLO, the first frame, which directly follows Magic.
//
//	MinVersion u8 | MaxVersion u8 | Role u8 | Features u32 | FrameLimit u32 | Cluster 16 bytes |
//	Client string | Mechanism string | Credentials bytes
type Hello struct {
	MinVersion, MaxVersion uint8
	Role                   Role
	Features               Features
	FrameLimit             uint32   // largest frame Length that the client accepts; MinFrameLimit..MaxFrameLimit
	Cluster                [16]byte // the cluster that the client wants to reach; zero for any
	Client                 string   // name and version of the software, for logs; at most MaxText bytes
	// Authentication mechanism: MechanismToken or MechanismJWT; empty for none, or for a TLS certificate.
	Mechanism   string
	Credentials []byte // first step of the mechanism
}

// AppendTo appends a HELLO frame.
func (h *Hello) AppendTo(dst []byte, corr uint32) []byte {
	dst, at := begin(dst, OpHello, 0, corr)
	dst = append(dst, h.MinVersion, h.MaxVersion, byte(h.Role))
	dst = binary.LittleEndian.AppendUint32(dst, uint32(h.Features))
	dst = binary.LittleEndian.AppendUint32(dst, h.FrameLimit)
	dst = append(dst, h.Cluster[:]...)
	dst = appendText(dst, h.Client, MaxText)
	dst = appendText(dst, h.Mechanism, MaxText)
	dst = appendBytes(dst, h.Credentials)
	return end(dst, at)
}

// Decode decodes the body of a HELLO.
func (h *Hello) Decode(body []byte) error {
	d := decoder{what: "HELLO", b: body}
	h.MinVersion = d.u8("min version")
	h.MaxVersion = d.u8("max version")
	h.Role = Role(d.u8("role"))
	h.Features = Features(d.u32("features"))
	h.FrameLimit = d.u32("frame limit")
	copy(h.Cluster[:], d.take(16, "cluster"))
	h.Client = d.text("client", MaxText)
	h.Mechanism = d.text("mechanism", MaxText)
	h.Credentials = d.bytes("credentials")
	switch {
	case d.err != nil:
	case h.MinVersion == 0 || h.MinVersion > h.MaxVersion:
		d.fail("version range %d..%d", h.MinVersion, h.MaxVersion)
	case h.Role != RoleClient && h.Role != RolePeer:
		d.fail("role %d is neither %d (client) nor %d (peer)", h.Role, RoleClient, RolePeer)
	case h.FrameLimit < MinFrameLimit || h.FrameLimit > MaxFrameLimit:
		d.fail("frame limit %d is outside %d..%d", h.FrameLimit, MinFrameLimit, MaxFrameLimit)
	}
	return d.done()
}

// Welcome is the body of WELCOME, which ends the handshake. Its limits apply to the whole connection.
//
//	Version u8 | Features u32 | Cluster 16 bytes | Node uvarint | FrameLimit u32 | BatchLimit u32 |
//	InFlightBatches uvarint | InFlightBytes uvarint | CreditLimit uvarint | Idle ms | Server string
type Welcome struct {
	Version         uint8    // highest version that both sides support
	Features        Features // features that both sides support
	Cluster         [16]byte
	Node            uint64
	FrameLimit      uint32 // largest frame Length that the node accepts; MinFrameLimit..MaxFrameLimit
	BatchLimit      uint32 // largest batch; MinBatchLimit..MaxBatch
	InFlightBatches uint32 // unacknowledged batches for each producer and partition; 1..MaxInFlightBatches
	InFlightBytes   uint64 // unacknowledged bytes of batches on this connection; at least BatchLimit
	CreditLimit     uint64 // unused credit of all subscriptions on this connection; at least 1
	// The node closes a connection that is silent for so long (CodeIdle): send PING earlier; 0 for never; whole ms.
	Idle   time.Duration
	Server string
}

// AppendTo appends a WELCOME frame.
func (w *Welcome) AppendTo(dst []byte, corr uint32) []byte {
	dst, at := begin(dst, OpWelcome, 0, corr)
	dst = append(dst, w.Version)
	dst = binary.LittleEndian.AppendUint32(dst, uint32(w.Features))
	dst = append(dst, w.Cluster[:]...)
	dst = binary.AppendUvarint(dst, w.Node)
	dst = binary.LittleEndian.AppendUint32(dst, w.FrameLimit)
	dst = binary.LittleEndian.AppendUint32(dst, w.BatchLimit)
	dst = binary.AppendUvarint(dst, uint64(w.InFlightBatches))
	dst = binary.AppendUvarint(dst, w.InFlightBytes)
	dst = binary.AppendUvarint(dst, w.CreditLimit)
	dst = appendMs(dst, w.Idle)
	dst = appendText(dst, w.Server, MaxText)
	return end(dst, at)
}

// Decode decodes the body of a WELCOME.
func (w *Welcome) Decode(body []byte) error {
	d := decoder{what: "WELCOME", b: body}
	w.Version = d.u8("version")
	w.Features = Features(d.u32("features"))
	copy(w.Cluster[:], d.take(16, "cluster"))
	w.Node = d.uvarint("node")
	w.FrameLimit = d.u32("frame limit")
	w.BatchLimit = d.u32("batch limit")
	w.InFlightBatches = d.uvarint32("batches in flight")
	w.InFlightBytes = d.uvarint("bytes in flight")
	w.CreditLimit = d.uvarint("credit limit")
	w.Idle = d.ms("idle")
	w.Server = d.text("server", MaxText)
	switch {
	case d.err != nil:
	case w.Version == 0:
		d.fail("version 0")
	case w.FrameLimit < MinFrameLimit || w.FrameLimit > MaxFrameLimit:
		d.fail("frame limit %d is outside %d..%d", w.FrameLimit, MinFrameLimit, MaxFrameLimit)
	case w.BatchLimit < MinBatchLimit || w.BatchLimit > MaxBatch:
		d.fail("batch limit %d is outside %d..%d", w.BatchLimit, MinBatchLimit, MaxBatch)
	case w.InFlightBatches < 1 || w.InFlightBatches > MaxInFlightBatches:
		d.fail("%d batches in flight are outside 1..%d", w.InFlightBatches, MaxInFlightBatches)
	case w.InFlightBytes < uint64(w.BatchLimit):
		d.fail("%d bytes in flight are less than the batch limit %d", w.InFlightBytes, w.BatchLimit)
	case w.CreditLimit == 0:
		d.fail("credit limit 0")
	}
	return d.done()
}

// Auth is the body of AUTH: a challenge from the node, or the client's answer. After WELCOME it is a new JWT
// (FeatureRenew).
//
//	Mechanism string | Data bytes
type Auth struct {
	Mechanism string
	Data      []byte
}

// AppendTo appends an AUTH frame.
func (a *Auth) AppendTo(dst []byte, corr uint32) []byte {
	dst, at := begin(dst, OpAuth, 0, corr)
	dst = appendText(dst, a.Mechanism, MaxText)
	dst = appendBytes(dst, a.Data)
	return end(dst, at)
}

// Decode decodes the body of an AUTH.
func (a *Auth) Decode(body []byte) error {
	d := decoder{what: "AUTH", b: body}
	a.Mechanism = d.text("mechanism", MaxText)
	a.Data = d.bytes("data")
	return d.done()
}

// Goaway is the body of GOAWAY. The node accepts no new requests, finishes the current ones and closes the connection.
//
//	Code u16 | Drain ms | Address string | Message string
type Goaway struct {
	Code    Code          // the reason, for example CodeShutdown
	Drain   time.Duration // time until the node closes the connection; whole ms
	Address string        // node to connect to instead; empty for any other node, or the same one later
	Message string
}

// AppendTo appends a GOAWAY frame; corr is 0.
func (g *Goaway) AppendTo(dst []byte, corr uint32) []byte {
	dst, at := begin(dst, OpGoaway, 0, corr)
	dst = binary.LittleEndian.AppendUint16(dst, uint16(g.Code))
	dst = appendMs(dst, g.Drain)
	dst = appendText(dst, g.Address, MaxText)
	dst = appendText(dst, g.Message, MaxMessage)
	return end(dst, at)
}

// Decode decodes the body of a GOAWAY.
func (g *Goaway) Decode(body []byte) error {
	d := decoder{what: "GOAWAY", b: body}
	g.Code = Code(d.u16("code"))
	g.Drain = d.ms("drain")
	g.Address = d.text("address", MaxText)
	g.Message = d.text("message", MaxMessage)
	if d.err == nil && g.Code == 0 {
		d.fail("code 0")
	}
	return d.done()
}

// Rates is the body of RATES. It has the lowest of the client's quotas for publishing, for a second. 0 means no limit.
//
//	Bytes uvarint | Records uvarint
type Rates struct{ Bytes, Records uint64 }

// AppendTo appends a RATES frame; corr is 0.
func (r Rates) AppendTo(dst []byte, corr uint32) []byte {
	dst, at := begin(dst, OpRates, 0, corr)
	dst = binary.AppendUvarint(dst, r.Bytes)
	dst = binary.AppendUvarint(dst, r.Records)
	return end(dst, at)
}

// Decode decodes the body of a RATES.
func (r *Rates) Decode(body []byte) error {
	d := decoder{what: "RATES", b: body}
	r.Bytes = d.uvarint("bytes")
	r.Records = d.uvarint("records")
	return d.done()
}

// Ping is the body of PING and PONG. The PONG returns the eight bytes of the PING.
//
//	Data u64
type Ping struct{ Data uint64 }

// AppendTo appends a PING frame, or the PONG that answers it.
func (p Ping) AppendTo(dst []byte, op Op, corr uint32) []byte {
	dst = appendHeader(dst, op, 0, corr, 8)
	return binary.LittleEndian.AppendUint64(dst, p.Data)
}

// Decode decodes the body of a PING or PONG.
func (p *Ping) Decode(body []byte) error {
	d := decoder{what: "PING", b: body}
	p.Data = d.u64("data")
	return d.done()
}

// AppendEmpty appends a frame of an op that has no body: OK, CLOSE, UNSUBSCRIBE, CONTINUE.
func AppendEmpty(dst []byte, op Op, corr uint32) []byte {
	return appendHeader(dst, op, 0, corr, 0)
}

// DecodeEmpty returns an error if the frame has a body although its op has none.
func DecodeEmpty(f Frame) error {
	if len(f.Body) != 0 {
		return malformed(f.Op.String(), "a body of %d bytes, but this op has none", len(f.Body))
	}
	return nil
}

// Raft is the body of RAFT, which only nodes send to each other. It carries one message of one Raft group.
//
//	Group uvarint | Kind u8 | Payload: the rest
//
// Corr connects an answer with its request. It is unique within one connection and direction.
type Raft struct {
	Group   uint64
	Kind    uint8 // kind of message; package raft defines the numbers
	Payload []byte
}

// AppendTo appends a RAFT frame.
func (r *Raft) AppendTo(dst []byte, corr uint32) []byte {
	dst, at := begin(dst, OpRaft, 0, corr)
	dst = binary.AppendUvarint(dst, r.Group)
	dst = append(dst, r.Kind)
	dst = append(dst, r.Payload...)
	return end(dst, at)
}

// Decode decodes the body of a RAFT.
func (r *Raft) Decode(body []byte) error {
	d := decoder{what: "RAFT", b: body}
	r.Group = d.uvarint("group")
	r.Kind = d.u8("kind")
	r.Payload = d.rest()
	return d.done()
}
