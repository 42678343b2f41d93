package consume

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// The dead letters of the queue NAME that were published again are those that the queue NAME.redrive has finished. It stands in the partitions
// with the letters, so it is replicated with them. If a consumer with another filter has that name, such as that of another team's queue NAME, a
// hash of the subject of the letters follows NAME.
//
// A letter is published with an ID made of its place. If the node is killed before it has noted that, the next redrive finds the record by its
// ID, and does not publish it twice.
const (
	// redriveNotes is how many letters are published before that is noted.
	redriveNotes = 64
	// redriveBytes is about how many bytes of records are read at a time.
	redriveBytes = 1 << 20
	// redriveLarge is how many bytes of large records a node publishes for one call, so that the call ends in time.
	redriveLarge = wire.MaxRecord
)

// redriveAnswer is what one node says.
type redriveAnswer struct {
	api.Redriven
	Partitions []uint32 // with dead letters, that the node leads
	More       bool     `json:",omitempty"` // the count or redriveLarge was too small for its dead letters
	Error      string   `json:",omitempty"` // why it has stopped
	Code       wire.Code
	Bits       wire.ErrorBits
	About      wire.About `json:",omitzero"`

	large int // bytes of the large records that the node has published
}

// Redrive publishes dead letters again. The leaders of the partitions with the dead letters do the work, one after the other.
func (cs *Consumers) Redrive(ctx context.Context, r api.Redrive) (out api.Redriven, err error) {
	state := cs.Catalog.State()
	st := state.StreamOf(r.DeadLetter)
	if st == nil {
		return out, &wire.Error{Code: wire.CodeUnknownStream, Subject: r.DeadLetter,
			Message: fmt.Sprintf("stream %q: does not exist: no stream captures this subject of dead letters", r.DeadLetter)}
	}
	led := make(map[uint32]bool)
	for _, server := range cs.peers.Everyone(state) {
		var did redriveAnswer
		if failed := cs.peers.Ask(ctx, server, peer.AskRedrive, r, &did); failed != nil {
			err = errors.Join(err, failed)
			continue
		}
		out.Published += did.Published
		r.Count -= did.Published
		for _, l := range did.Letters {
			out.Add(l)
		}
		for _, p := range did.Partitions {
			led[p] = true
		}
		atLimit := r.Count <= 0 || did.More
		switch {
		case did.Error != "":
			return out, &wire.Error{Code: did.Code, Bits: did.Bits, About: did.About, Message: did.Error}
		case atLimit && !r.Check:
			if !did.More {
				cs.endRedrive(ctx, r)
			}
			return out, nil
		}
	}
	if len(led) == len(st.Partitions) {
		cs.endRedrive(ctx, r)
		return out, nil // nodes that did not answer lead none of them
	}
	return out, &wire.Error{Code: wire.CodeNotLeader, Bits: wire.ErrorRetriable, RetryAfter: time.Second, Message: fmt.Sprintf(
		"%d of %d partitions of stream %q, which has the dead letters, do not answer: %v", len(st.Partitions)-len(led), len(st.Partitions), st.Name, err)}
}

// redriveHere publishes dead letters of the partitions that this node leads.
func (cs *Consumers) redriveHere(ctx context.Context, r api.Redrive) (out redriveAnswer, _ error) {
	left := r
	for _, p := range cs.replicas.Partitions.All() {
		if st := p.Stream(); p.Gone.Load() || !st.Captures(r.DeadLetter) || !p.Leads() {
			continue
		}
		out.Partitions = append(out.Partitions, p.Number)
		left.Count = r.Count - out.Published
		if err := cs.redrive(ctx, Of(p), &left, &out); err != nil {
			out.Error = err.Error()
			out.Code = wire.CodeInternal
			if we := env.ToWire(err); we != nil {
				out.Code = we.Code
				out.Bits = we.Bits
				out.About = we.About
				if we == err {
					out.Error = we.Message
				}
			}
			if replica.Unread(err).Why == 0 { // those errors name the partition
				out.Error = fmt.Sprintf("%v: %s", p, out.Error)
			}
			return out, nil
		}
	}
	return out, nil
}

// redrive publishes dead letters of this partition, and adds what it did to out.
func (cs *Consumers) redrive(ctx context.Context, a *Partition, r *api.Redrive, out *redriveAnswer) error {
	if _, busy := cs.redriving.LoadOrStore(a, true); busy {
		return &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: time.Second, Message: "another redrive is under way: wait for its end"}
	}
	defer cs.redriving.Delete(a)
	notes := redriveNote{Partition: a, name: noteName(a, r), check: r.Check, from: a.Replica().Start()}
	if err := notes.begin(r); err != nil {
		return err
	}
	published := 0
	reader := a.Replica().Reader(notes.from)
	defer reader.Close()
	high := a.Replica().High()
	var held *memory.Reservation // for a large letter, until it is published
	defer func() { held.Release() }()
	for reserved := 0; reader.Position() < high; {
		from := reader.Position()
		reader.Allow(reserved)
		if reserved == 0 {
			held.Release()
		}
		chunk, err := reader.Next(high, redriveBytes)
		reserved = memory.Needs(err)
		if reserved > 0 {
			held.Release()
			if held, err = cs.Memory.LargeCopy.Await(ctx, reserved); err == nil {
				continue
			}
		}
		switch gap := replica.Unread(err); {
		case gap.Why == replica.Lost && !r.Check && !notes.published(gap.End-1): // one redrive reports the loss, and the next one goes on
			if failed := notes.upTo(gap.End); failed != nil {
				return failed
			}
			return fmt.Errorf("dead letters may be lost; repeat the redrive for the others: %w", err)
		case gap.Final() && gap.End > from:
			reader.Seek(gap.End)
			continue
		case err != nil:
			return errors.Join(err, notes.upTo(from))
		}
		if reader.Position() == from {
			break
		}
		found, err := notes.letters(chunk, r)
		if err != nil {
			return err
		}
		for _, l := range found {
			switch {
			case !l.wanted:
				err = notes.upTo(l.offset)
				notes.from = l.offset + 1 // it stays
			case r.Check:
				out.Add(api.DeadLetters{Reason: l.reason, Subject: l.subject, Count: 1})
			case published == r.Count || out.large >= redriveLarge:
				out.More = true
				return notes.upTo(l.offset)
			default:
				if err := cs.publishAgain(ctx, a, &l); err != nil {
					return errors.Join(fmt.Errorf("the dead letter at offset %d, which had the subject %q: %w", l.offset, l.subject, err), notes.upTo(l.offset))
				}
				published++
				out.Published++
				if len(l.batch) > wire.MaxBatch {
					out.large += len(l.batch)
				}
				if published%redriveNotes == 0 {
					err = notes.upTo(l.offset + 1)
				}
			}
			if err != nil {
				return err
			}
		}
	}
	return notes.upTo(high)
}

// letter is a dead letter that was not published again.
type letter struct {
	offset          uint64
	stored          int64 // Unix ms
	subject, reason string
	key, batch      []byte // the batch has the record as it was
	wanted          bool
}

// letterOf returns the letter in the record at an offset; nil if it is not one of this queue, or only a second part.
func letterOf(p *replica.Partition, offset uint64, rec *wire.Record, r *api.Redrive) (*letter, error) {
	l := &letter{offset: offset}
	consumer := ""
	part := ""
	var headers []wire.Header
	for h := range rec.Headers {
		switch name := string(h.Name); {
		case name == "Tidewire-Subject":
			l.subject = string(h.Value)
		case name == "Tidewire-Reason":
			l.reason = string(h.Value)
		case name == "Tidewire-Consumer":
			consumer = string(h.Value)
		case name == partHeader:
			part = string(h.Value)
		case !letterHeaders[name]:
			headers = append(headers, h)
		}
	}
	if consumer != r.Consumer || part == secondPart {
		return nil, nil
	}
	// Anybody who may publish dead letters can name any subject in them. So only subjects that the queue gets count.
	ofQueue := wire.ValidSubject(l.subject) == nil && slices.ContainsFunc(r.Filters, func(f string) bool { return wire.Match(f, l.subject) })
	subjectChosen := r.Subject == "" || wire.Match(r.Subject, l.subject)
	l.wanted = ofQueue && subjectChosen && strings.Contains(l.reason, r.Reason)
	onlyCounts := r.Check && part == ""
	if !l.wanted || onlyCounts {
		return l, nil
	}
	key, value := rec.Key, rec.Value
	if part != "" {
		rest, err := secondHalf(p, offset, rec)
		l.wanted = rest != nil
		if !l.wanted {
			return l, err
		}
		value = slices.Concat(value, rest)
	}
	if part == firstPacked {
		packed := replica.FirstRecord(value)
		l.wanted = packed != nil
		if !l.wanted {
			return l, nil
		}
		key, value = packed.Key, packed.Value
		headers = slices.Collect(packed.Headers)
	}
	batch, err := originalBatch(part, l.subject, key, value, headers, rec.Time)
	l.key = slices.Clone(key)
	l.batch = batch
	l.wanted = err == nil // no queue has made parts that are too large together
	return l, nil
}

// secondHalf returns the value of the second part of the dead letter at an offset; nil if it has none yet.
func secondHalf(p *replica.Partition, offset uint64, first *wire.Record) (value []byte, err error) {
	place := letterPlace(slices.Collect(first.Headers))
	reader := p.Reader(offset + 1)
	defer reader.Close()
	for high := p.High(); value == nil && reader.Position() < high; {
		from := reader.Position()
		chunk, err := reader.Next(high, redriveBytes)
		if gap := replica.Unread(err); gap.Final() && gap.End > from { // redrive reports a loss when it comes to it
			reader.Seek(gap.End)
			continue
		}
		if err != nil || reader.Position() == from {
			return nil, err
		}
		err = chunk.Records(func(rec *replica.Record) {
			headers := slices.Collect(rec.Headers)
			second := slices.ContainsFunc(headers, func(h wire.Header) bool {
				return string(h.Name) == partHeader && string(h.Value) == secondPart
			})
			sameLetter := bytes.Equal(rec.Subject, first.Subject) && letterPlace(headers) == place
			if value == nil && second && sameLetter {
				value = append([]byte{}, rec.Value...)
			}
		})
		if err != nil {
			return nil, err
		}
	}
	return value, nil
}

// publishAgain publishes a letter, unless that was done before.
func (cs *Consumers) publishAgain(ctx context.Context, a *Partition, l *letter) error {
	// After a restore from a backup, another letter can have the offset, but not the time.
	id := wire.IDOf(fmt.Sprintf("redrive %d/%d/%d/%d", a.Replica().Stream().ID, a.Replica().Number, l.offset, l.stored))
	return cs.Forward(ctx, l.subject, l.key, l.batch, id[:])
}

// redriveNote notes which letters were published again.
type redriveNote struct {
	*Partition
	name  string // of the queue that remembers them
	check bool   // note nothing
	from  uint64 // the records from here on are not noted yet
}

// noteName returns the name of the queue that remembers the letters of r.
func noteName(a *Partition, r *api.Redrive) string {
	ours := func(c *View) bool {
		return c != nil && slices.Equal(c.Config.Filters, []string{r.DeadLetter})
	}
	plain := r.Consumer + api.RedriveSuffix
	hashed := fmt.Sprintf("%s-%08x%s", r.Consumer, crc32.ChecksumIEEE([]byte(r.DeadLetter)), api.RedriveSuffix)
	c := a.View(plain)
	plainTaken := c != nil && !ours(c)
	if plainTaken || ours(a.View(hashed)) {
		return hashed
	}
	return plain
}

// begin makes the queue that remembers, unless there is one.
func (n *redriveNote) begin(r *api.Redrive) error {
	defer n.Claim(n.name)()
	c := n.View(n.name)
	used := c != nil && c.Live
	missing := c == nil || c.Dormant
	isQueue := c == nil || c.Config.Kind == wire.KindQueue
	ours := c == nil || slices.Equal(c.Config.Filters, []string{r.DeadLetter})
	n.from = n.nextUnfinished(n.name, n.from)
	switch {
	case !ours: // it has passed over the letters, and the caller may not have the right to move it
		return &wire.Error{Code: wire.CodeConsumerExists, Message: fmt.Sprintf(
			"the redrive needs the name %s for a queue of %s, but a consumer with another filter has it: remove that with `tidewire consumer rm %[1]s`", n.name, r.DeadLetter)}
	case used:
		return &wire.Error{Code: wire.CodeConsumerExists, Message: "workers read the queue " + n.name + ", which remembers the letters that were published again: stop them first"}
	case !isQueue:
		return &wire.Error{Code: wire.CodeConsumerExists, Message: n.name + " is a consumer group, but the redrive needs a queue of this name: remove the group"}
	case missing && !n.check:
		return n.Command(func(out *consumers.Commands) {
			out.Configure(n.name, n.from, &wire.ConsumerConfig{Kind: wire.KindQueue, Filters: []string{r.DeadLetter}})
		})
	}
	return nil
}

// letters returns the letters of a chunk that were not published again.
func (n *redriveNote) letters(chunk replica.Chunk, r *api.Redrive) (all []letter, err error) {
	var failed error
	err = chunk.Records(func(rec *replica.Record) {
		offset := rec.Offset
		isLetter := offset >= n.from && string(rec.Subject) == r.DeadLetter
		if failed == nil && isLetter && !n.published(offset) {
			var l *letter
			if l, failed = letterOf(n.Replica(), offset, rec.Record, r); l != nil {
				l.stored = rec.Stored
				all = append(all, *l)
			}
		}
	})
	return all, errors.Join(err, failed)
}

func (n *redriveNote) published(offset uint64) bool {
	return n.nextUnfinished(n.name, offset) != offset
}

// upTo notes all records below the offset that are not noted yet.
func (n *redriveNote) upTo(to uint64) error {
	r := consumers.Range{Start: n.from, End: to}
	n.from = max(n.from, to)
	if n.check || r.Start >= r.End {
		return nil
	}
	return n.edit(n.name, func(c *consumers.Consumer, out *consumers.Commands) {
		if c.Next(r.Start) < r.End {
			out.Done(c.ID, r)
		}
	})
}

// endRedrive has all nodes forget the dead letters of a queue, if a redrive has left none.
func (cs *Consumers) endRedrive(ctx context.Context, r api.Redrive) {
	if r.Check {
		return
	}
	r.Check = true
	r.Reason = ""
	r.Subject = ""
	if left, err := cs.Redrive(ctx, r); err != nil || len(left.Letters) > 0 {
		return
	}
	cs.noteRedriven(ctx, r)
}
