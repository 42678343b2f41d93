package consumers

import (
	"encoding/binary"
	"strings"
)

// The roster of a queue lists the workers that may hold records, each by its ticket, a number that a leader has given
// it. A new leader waits for these workers to claim their records before it redelivers any.

// rosterEnd is the last byte of a Mark that holds a roster (see the package comment). The Mark of a front end is a
// sequence of uvarints or JSON, so it never ends like this. Builds that know no rosters ignore them.
const rosterEnd = "\xff"

const ticketBytes = 8

// Roster sets the tickets of the workers that may hold records of a queue. It replaces the consumer's Mark.
func (c *Commands) Roster(id uint64, tickets []uint64) {
	var mark []byte
	for _, ticket := range tickets {
		mark = binary.LittleEndian.AppendUint64(mark, ticket)
	}
	if len(mark) > 0 {
		mark = append(mark, rosterEnd...)
	}
	c.Mark(id, string(mark))
}

// Roster returns the tickets of the workers that may hold records. A seek drops them.
func (c *Consumer) Roster() (tickets []uint64) {
	mark, ok := strings.CutSuffix(c.Mark, rosterEnd)
	for ; ok && len(mark) >= ticketBytes; mark = mark[ticketBytes:] {
		tickets = append(tickets, binary.LittleEndian.Uint64([]byte(mark[:ticketBytes])))
	}
	return tickets
}

// Counters returns the Mark that a front end has stored. It returns "" if the Mark is a roster.
func (c *Consumer) Counters() string {
	if strings.HasSuffix(c.Mark, rosterEnd) {
		return ""
	}
	return c.Mark
}
