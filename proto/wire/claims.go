package wire

import (
	"encoding/binary"
	"hash/fnv"
	"time"
)

// MaxClaims is the largest number of claims in a CONSUME. That many always fit into a frame.
const MaxClaims = 1 << 15

// Claims lets a queue worker keep its delivered records (jobs) through a leader change. In version 2 of CONSUME, the worker
// lists the jobs that it still holds from the earlier leader, and the acks that this leader has not confirmed.
//
//	Ticket uvarint
//
// If Ticket is not 0, these fields follow:
//
//	Time uvarint | jobs: uvarint count, (Offset uvarint | Count uvarint | Deliveries uvarint | Wait ms | Key u64)…
//
// Only a claim for one running job has the field Key.
type Claims struct {
	Ticket uint64  // of the last Claimed; 0: none
	Time   uint64  // the records were stored by this time, Unix ms. After a restore, later ones can have their offsets
	Jobs   []Claim // ascending, without overlaps
}

// OffsetRange is Count offsets from Offset on.
type OffsetRange struct{ Offset, Count uint64 }

// End returns the offset after the last one.
func (r OffsetRange) End() uint64 { return r.Offset + r.Count }

// Claim names records that a worker holds, or has acked without an answer.
type Claim struct {
	OffsetRange
	Deliveries uint32        // as in their DELIVER; 0: the worker has acked them
	Wait       time.Duration // what is left of their ack wait; whole ms
	Key        uint64        // see KeyHash. The log may have lost the record of a running job, and with it the key
}

// Running reports whether the claim is for one job that the worker holds.
func (c *Claim) Running() bool { return c.Count == 1 && c.Deliveries != 0 }

// KeyHash returns the number by which a queue knows a key: its 64-bit FNV-1a hash, at least 1. It is 0 without a key.
func KeyHash(key []byte) uint64 {
	if len(key) == 0 {
		return 0
	}
	h := fnv.New64a()
	h.Write(key)
	return max(h.Sum64(), 1)
}

func (r OffsetRange) append(dst []byte) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(dst, r.Offset), r.Count)
}

// offsetRange decodes a range that begins at from or later.
func (d *decoder) offsetRange(from uint64) OffsetRange {
	r := OffsetRange{Offset: d.uvarint("offset"), Count: d.uvarint("count")}
	if d.err == nil && (r.Offset < from || r.End() <= r.Offset) {
		d.fail("%d records from offset %d, after a range that ends at %d", r.Count, r.Offset, from)
	}
	return r
}

// claimCount decodes the length of a list whose items have at least size bytes.
func (d *decoder) claimCount(size int) int {
	n := d.count("claims", size)
	if n > MaxClaims {
		d.fail("%d claims, limit %d", n, MaxClaims)
		return 0
	}
	return n
}

func (c *Claims) append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, c.Ticket)
	if c.Ticket == 0 {
		return dst
	}
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, c.Time), uint64(len(c.Jobs)))
	for _, job := range c.Jobs {
		dst = appendMs(binary.AppendUvarint(job.append(dst), uint64(job.Deliveries)), job.Wait)
		if job.Running() {
			dst = binary.LittleEndian.AppendUint64(dst, job.Key)
		}
	}
	return dst
}

func (d *decoder) claims() (c Claims) {
	c.Ticket = d.uvarint("ticket")
	if c.Ticket == 0 {
		return c
	}
	c.Time = d.uvarint("time of the claims")
	n := d.claimCount(4)
	from := uint64(0)
	c.Jobs = sized[Claim](n)
	for range n {
		job := Claim{OffsetRange: d.offsetRange(from), Deliveries: d.uvarint32("deliveries"), Wait: d.ms("wait")}
		if job.Running() {
			job.Key = d.u64("key")
		}
		c.Jobs = append(c.Jobs, job)
		from = job.End()
	}
	return c
}

// Claimed is the body of CLAIMED, which answers the Claims of a worker, also empty ones. It comes before any DELIVER.
//
//	Ticket uvarint | Generation uvarint | refused: uvarint count, (Offset uvarint | Count uvarint)…
type Claimed struct {
	Ticket     uint64        // for the next CONSUME in this partition; 0: the worker cannot keep its records
	Generation uint64        // changes when the queue forgets its acks in this partition, for example in a seek back
	Refused    []OffsetRange // ascending. The worker has its other claims, and their acks are on stable storage
}

// AppendTo appends a CLAIMED frame; corr is the member.
func (c *Claimed) AppendTo(dst []byte, corr uint32) []byte {
	dst, at := begin(dst, OpClaimed, 0, corr)
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, c.Ticket), c.Generation)
	dst = binary.AppendUvarint(dst, uint64(len(c.Refused)))
	for _, r := range c.Refused {
		dst = r.append(dst)
	}
	return end(dst, at)
}

// Decode decodes the body of a CLAIMED.
func (c *Claimed) Decode(body []byte) error {
	d := decoder{what: "CLAIMED", b: body}
	c.Ticket = d.uvarint("ticket")
	c.Generation = d.uvarint("generation")
	n := d.claimCount(2)
	from := uint64(0)
	c.Refused = sized[OffsetRange](n)
	for range n {
		r := d.offsetRange(from)
		c.Refused = append(c.Refused, r)
		from = r.End()
	}
	return d.done()
}
