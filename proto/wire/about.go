package wire

import (
	"cmp"
	"encoding/binary"
)

// About names what an error concerns. A field is empty if it does not apply, or if the client may not know it.
//
//	Stream string | Partition+1 uvarint | Subject string | Consumer string | Detail string
type About struct {
	Stream       string `json:"stream,omitempty"`
	Partition    uint32 `json:"partition,omitempty"` // only with HasPartition
	HasPartition bool   `json:"has_partition,omitempty"`
	Subject      string `json:"subject,omitempty"` // or a filter
	Consumer     string `json:"consumer,omitempty"`
	Detail       Detail `json:"detail,omitempty"`
}

// Detail tells apart the causes that share a Code. A client ignores one that it does not know.
type Detail string

// The details of errors.
const (
	DetailStarting       Detail = "STARTING"        // the node has not joined its cluster, or not caught up with it
	DetailDiskFull       Detail = "DISK_FULL"       // a disk is full, and waiting briefly does not help
	DetailOutOfFiles     Detail = "OUT_OF_FILES"    // the node is at its limit of open files
	DetailNoLeader       Detail = "NO_LEADER"       // no leader has answered the node
	DetailNeverDue       Detail = "NEVER_DUE"       // the record would be gone before its delay ends
	DetailBeyondEnd      Detail = "BEYOND_END"      // the offset is above the high watermark
	DetailRestoring      Detail = "RESTORING"       // a running restore has not reached the offset
	DetailTokenExpired   Detail = "TOKEN_EXPIRED"   // the client has presented a token that has expired
	DetailNoCertificates Detail = "NO_CERTIFICATES" // the request needs a node with TLS
	DetailRecordLimit    Detail = "RECORD_LIMIT"    // the record exceeds max_record_bytes of its stream
	DetailRateLimit      Detail = "RATE_LIMIT"      // the stream is at its rate limit
	DetailLargeRecord    Detail = "LARGE_RECORD"    // the reader lacks FeatureLarge
	DetailReadOnly       Detail = "READ_ONLY"       // the stream is a mirror, or moves to another cluster
	DetailTombstonesGone Detail = "TOMBSTONES_GONE" // compaction may have dropped tombstones that the reader has not got
	DetailReplaced       Detail = "REPLACED"        // a CONSUME with the name of the member has taken its place

	DetailTokenAudience Detail = "TOKEN_AUDIENCE" // the JWT is for another service
	DetailTokenIssuer   Detail = "TOKEN_ISSUER"   // the issuer of the JWT is not in the settings
	DetailTokenEarly    Detail = "TOKEN_EARLY"    // the JWT is from the future, so a clock is wrong
	// The JWT was valid when a call of gRPC or HTTP began, and has expired during it: call again with a new one.
	DetailTokenEnded      Detail = "TOKEN_ENDED"
	DetailNeedsUpgrade    Detail = "NEEDS_UPGRADE"    // the cluster takes JWTs only after `tidewire cluster upgrade`
	DetailIssuerDown      Detail = "ISSUER_DOWN"      // the node lacks the key of the JWT, and cannot get it now
	DetailShutOut         Detail = "SHUT_OUT"         // an ACL denies the holder of the JWT everything
	DetailIdentityChanged Detail = "IDENTITY_CHANGED" // the new JWT has another name, or other groups
)

// The details that only nodes tell each other.
const (
	DetailStreamFull Detail = "STREAM_FULL" // a NATS stream refuses records at its limit
	DetailNoConsumer Detail = "NO_CONSUMER" // a NATS consumer does not exist
	DetailDistrusted Detail = "DISTRUSTED"  // a client rejects the certificate of the node
	DetailMemberLost Detail = "MEMBER_LOST" // the worker that held a record has lost its connection
	DetailTerminated Detail = "TERMINATED"  // a NATS client drops a record on purpose
)

// Or returns a, with its empty fields taken from b.
func (a About) Or(b About) About {
	a.Stream = cmp.Or(a.Stream, b.Stream)
	a.Subject = cmp.Or(a.Subject, b.Subject)
	a.Consumer = cmp.Or(a.Consumer, b.Consumer)
	a.Detail = cmp.Or(a.Detail, b.Detail)
	// A partition number means something only in its own stream, so take that of b only if the streams are the same.
	if !a.HasPartition && a.Stream == b.Stream {
		a.Partition = b.Partition
		a.HasPartition = b.HasPartition
	}
	return a
}

func appendAbout(dst []byte, a *About) []byte {
	var partition uint32
	if a.HasPartition {
		partition = a.Partition + 1
	}
	dst = binary.AppendUvarint(appendText(dst, a.Stream, MaxText), uint64(partition))
	dst = appendText(dst, a.Subject, MaxText)
	dst = appendText(dst, a.Consumer, MaxText)
	return appendText(dst, string(a.Detail), MaxText)
}

func (d *decoder) about() (a About) {
	a.Stream = d.text("stream", MaxText)
	if partition := d.uvarint32("partition"); partition > 0 {
		a.Partition = partition - 1
		a.HasPartition = true
	}
	a.Subject = d.text("subject", MaxText)
	a.Consumer = d.text("consumer", MaxText)
	a.Detail = Detail(d.text("detail", MaxText))
	return a
}
