package consumers

import (
	"encoding/binary"
	"math"

	"github.com/tidewire/tidewire/proto/wire"
)

// Commands encodes changes of the State into control entries for the partition's log. Each method adds one command,
// which takes effect when State.Apply gets it. The package comment has the format. The zero value is empty.
type Commands struct {
	b    []byte   // the current entry
	full [][]byte // the entries before b
}

// maxEntry is about how many bytes of commands one entry has.
const maxEntry = 256 << 10

// Entries returns the data of the control entries, in order. There is none if there is no command.
func (c *Commands) Entries() [][]byte {
	if len(c.b) == 0 {
		return c.full
	}
	return append(c.full, c.b)
}

// begin starts a command, in a new entry if the current one is full.
func (c *Commands) begin(op byte) {
	if len(c.b) >= maxEntry {
		c.full = append(c.full, c.b)
		c.b = nil
	}
	if len(c.b) == 0 {
		c.b = append(c.b, version)
	}
	c.b = append(c.b, op)
}

// numbers starts a command, and appends numbers as its first fields.
func (c *Commands) numbers(op byte, numbers ...uint64) {
	c.begin(op)
	for _, n := range numbers {
		c.b = binary.AppendUvarint(c.b, n)
	}
}

// Configure creates a consumer that begins at an offset. If there is one with this name, only its settings change.
func (c *Commands) Configure(name string, offset uint64, config *wire.ConsumerConfig) {
	c.begin(opConfigure)
	c.b = binary.AppendUvarint(appendString(c.b, name), offset)
	c.b = appendConfig(c.b, config)
}

// ConfigureNoted does what Configure does, and sets the consumer's Note.
func (c *Commands) ConfigureNoted(name string, offset uint64, config *wire.ConsumerConfig, note string) {
	c.begin(opNoted)
	c.b = binary.AppendUvarint(appendString(c.b, name), offset)
	c.b = appendString(appendConfig(c.b, config), note)
}

// Mark sets the consumer's Mark.
func (c *Commands) Mark(id uint64, mark string) {
	c.numbers(opMark, id)
	c.b = appendString(c.b, mark)
}

// Done marks the records of r as processed by the consumer, except those that a redrive has reopened; see Finish.
func (c *Commands) Done(id uint64, r Range) { c.numbers(opDone, id, r.Start, r.End-r.Start) }

// Failed records failed deliveries.
func (c *Commands) Failed(id uint64, f *Failure) {
	if f.Number == 0 {
		c.numbers(opFailed, id)
	} else {
		c.numbers(opNumbered, id, f.Number)
	}
	c.b = appendFailure(c.b, f, 0)
}

// Seek moves the consumer to an offset, and discards its progress. The failed jobs below the offset stay.
func (c *Commands) Seek(id, offset uint64) { c.numbers(opSeek, id, offset) }

// Commit sets the floor of a consumer group, forward or back, and its Metadata. If there is no consumer with this name,
// it creates one without filters. It does nothing to a queue.
func (c *Commands) Commit(name string, offset uint64, metadata string) {
	c.begin(opCommit)
	c.b = appendString(binary.AppendUvarint(appendString(c.b, name), offset), metadata)
}

// Pause sets PausedUntil of the consumer with this name.
func (c *Commands) Pause(name string, until int64) {
	c.begin(opPause)
	c.b = binary.AppendUvarint(appendString(c.b, name), uint64(until))
}

// Since sets Since of the consumer with this name.
func (c *Commands) Since(name string, since int64) {
	c.begin(opSince)
	c.b = binary.AppendUvarint(appendString(c.b, name), uint64(since))
}

// Fence sets State.Fence.
func (c *Commands) Fence(revision uint64) { c.numbers(opFence, revision) }

// Remove removes a consumer.
func (c *Commands) Remove(id uint64) { c.numbers(opRemove, id) }

// Grant records that a member gets the partition of a consumer group. It is stored as a failure that covers all
// unprocessed records, with the member's name as its reason.
func (c *Commands) Grant(id uint64, member string) {
	c.Failed(id, &Failure{Count: math.MaxUint64, Reason: member})
}

// Lost records that retention has deleted count unprocessed records of r. It does not mark them as processed.
func (c *Commands) Lost(id uint64, r Range, count uint64) {
	c.numbers(opLost, id, r.Start, r.End-r.Start, count)
}

// Told records that a member has been warned of the lost records below an offset.
func (c *Commands) Told(id, below uint64) { c.numbers(opTold, id, below) }
