package wire

import "fmt"

// Op is the kind of a frame.
type Op uint8

// These are the ops. Their numbers are never reused.
const (
	OpHello    Op = 1  // to node: versions, role, limits and credentials of the client
	OpWelcome  Op = 2  // to client: the agreed version and limits
	OpAuth     Op = 3  // both: a step of authentication between HELLO and WELCOME; later a new JWT
	OpPing     Op = 4  // both
	OpPong     Op = 5  // both: answers PING
	OpGoaway   Op = 6  // to client: finish and reconnect to another node
	OpError    Op = 7  // both: a typed error
	OpOK       Op = 8  // to client: success, without further data
	OpRates    Op = 9  // to client: how fast its quotas let it publish; needs FeatureRates
	OpHealth   Op = 10 // to client: which nodes are sick; needs FeatureHealth
	OpMetadata Op = 16
	OpTopology Op = 17 // to client: answers METADATA and STREAM_CREATE; also sent with Corr 0 after changes
	OpCreate   Op = 18 // STREAM_CREATE
	OpDelete   Op = 19 // STREAM_DELETE
	OpOpen     Op = 32 // to node: open a producer for a partition
	OpOpened   Op = 33
	OpPublish  Op = 34 // to node: one batch
	OpAck      Op = 35 // to client: a range of sequences is on stable storage
	OpClose    Op = 36 // to node: close a producer
	OpDups     Op = 37 // DUPLICATES; to client: records of a batch are stored already; needs FeatureConditions
	OpDistance Op = 38 // to client: the round trip between the leader and its followers; needs FeatureLinks
	OpAnnounce Op = 39 // to node: the producer's next batch is large; this and the next need FeatureLarge
	OpContinue Op = 40 // to client: send the batch that was announced
	OpImport   Op = 41 // to node: asks for the progress of an import, or raises it; this and the next need VersionSources
	OpImported Op = 42 // to client: answers IMPORT
	OpFetch    Op = 48
	OpRecords  Op = 49 // to client: answers FETCH, and carries the records of subscriptions
	OpSub      Op = 50 // SUBSCRIBE
	OpCredit   Op = 51 // to node: allows the node to send more bytes
	OpUnsub    Op = 52 // UNSUBSCRIBE
	OpConsumed Op = 53 // to node: a member of a consumer has processed records; this and the next four need FeatureConsumers
	OpConsume  Op = 54 // to node: become a member of a consumer in a partition
	OpDeliver  Op = 55 // to client: records of a queue
	OpSettled  Op = 56 // to client: outcomes are on stable storage
	OpOwner    Op = 57 // OWNERSHIP; both: a partition changes its owner
	OpSettings Op = 58 // to client: the stored settings of a queue; needs FeatureSettings
	OpLag      Op = 59 // to node: a member asks for the lag of its consumer; this and the next need FeatureLag
	OpBacklog  Op = 60 // to client: answers LAG
	OpStored   Op = 61 // to client: the consumer as the partition stores it; needs FeatureRejoin
	OpPoll     Op = 62 // both: the queue has sent all records that are ready; needs FeaturePoll
	OpPaused   Op = 63 // to node: the application of a member pauses or resumes; needs FeaturePaused
	OpClaimed  Op = 65 // to client: which records a worker keeps from an earlier leader; needs FeatureRejoin
	OpRemovals Op = 66 // to client: keys of a watched bucket may be gone; needs FeatureBuckets
	OpRaft     Op = 64 // between nodes
)

var opNames = [256]string{
	OpHello:    "HELLO",
	OpWelcome:  "WELCOME",
	OpAuth:     "AUTH",
	OpPing:     "PING",
	OpPong:     "PONG",
	OpGoaway:   "GOAWAY",
	OpError:    "ERROR",
	OpOK:       "OK",
	OpRates:    "RATES",
	OpMetadata: "METADATA",
	OpTopology: "TOPOLOGY",
	OpCreate:   "STREAM_CREATE",
	OpDelete:   "STREAM_DELETE",
	OpOpen:     "OPEN",
	OpOpened:   "OPENED",
	OpPublish:  "PUBLISH",
	OpAck:      "ACK",
	OpClose:    "CLOSE",
	OpDups:     "DUPLICATES",
	OpFetch:    "FETCH",
	OpRecords:  "RECORDS",
	OpSub:      "SUBSCRIBE",
	OpCredit:   "CREDIT",
	OpUnsub:    "UNSUBSCRIBE",
	OpConsumed: "CONSUMED",
	OpConsume:  "CONSUME",
	OpDeliver:  "DELIVER",
	OpSettled:  "SETTLED",
	OpOwner:    "OWNERSHIP",
	OpSettings: "SETTINGS",
	OpDistance: "DISTANCE",
	OpLag:      "LAG",
	OpBacklog:  "BACKLOG",
	OpStored:   "STORED",
	OpPoll:     "POLL",
	OpPaused:   "PAUSED",
	OpRaft:     "RAFT",
	OpClaimed:  "CLAIMED",
	OpHealth:   "HEALTH",
	OpAnnounce: "ANNOUNCE",
	OpContinue: "CONTINUE",
	OpRemovals: "REMOVALS",
	OpImport:   "IMPORT",
	OpImported: "IMPORTED",
}

// String returns the name that docs/protocol.md uses.
func (o Op) String() string {
	if o.Known() {
		return opNames[o]
	}
	return fmt.Sprintf("OP(%d)", uint8(o))
}

// Known reports whether the protocol defines o.
func (o Op) Known() bool { return opNames[o] != "" }
