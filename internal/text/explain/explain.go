// Package explain lists the errors that people see when they use or operate Tidewire. Each has a number, a cause and a
// remedy. `tidewire explain TW-1020` prints one entry, and docs/reference/errors.md has all of them.
//
// A number is never used again for another error. The ranges are:
//
//   - 1000 to 1999: codes of the wire protocol, each plus 1000
//   - 2000 to 2999: the configuration
//   - 3000 to 3999: a node that does not start
//   - 4000 to 4999: a node that stops, or refuses a request
//   - 5000 to 5999: connections of the command line
//   - 6000 to 6999: all other errors of the command line, such as wrong usage
package explain

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// ID is the number of an entry.
type ID int

// String returns the number as people write it, such as TW-1020.
func (id ID) String() string { return fmt.Sprintf("TW-%04d", int(id)) }

// Wire returns the ID for a code of the wire protocol.
func Wire(code uint16) ID { return ID(1000 + int(code)) }

// Entry explains one error. Cause and Remedy are whole sentences.
type Entry struct {
	ID     ID
	Name   string // a few words, without a capital or a full stop
	Cause  string // why it happens
	Remedy string // what to do
}

// catalogue is all entries, sorted by number.
var catalogue = slices.SortedFunc(
	slices.Values(slices.Concat(wireEntries, configEntries, adminEntries, nodeEntries, connectionEntries,
		commandEntries, certEntries)),
	func(a, b Entry) int { return cmp.Compare(a.ID, b.ID) })

// All returns the entries, sorted by number.
func All() []Entry { return slices.Clone(catalogue) }

// Lookup returns the entry with a number.
func Lookup(id ID) (Entry, bool) {
	i, found := slices.BinarySearchFunc(catalogue, id, func(e Entry, id ID) int { return cmp.Compare(e.ID, id) })
	if !found {
		return Entry{}, false
	}
	return catalogue[i], true
}

// Parse reads a number as people write it: TW-1020, tw1020, 1020, or TW-1020: as in an error message.
func Parse(s string) (ID, error) {
	digits := strings.TrimLeft(strings.TrimPrefix(strings.TrimRight(strings.ToUpper(strings.TrimSpace(s)), ":"), "TW"), "-")
	n, err := strconv.ParseUint(digits, 10, 31)
	if err != nil {
		return 0, fmt.Errorf("%q is not the number of an error: give one such as TW-1020", s)
	}
	return ID(n), nil
}
