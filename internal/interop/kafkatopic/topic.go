package kafkatopic

import (
	"strconv"
	"strings"

	"github.com/tidewire/tidewire/proto/wire"
)

// Topic has the properties of a stream that decide which values of its Kafka configs are in effect.
type Topic struct {
	Settings          Settings
	Replicas          int
	Compacted, Tiered bool
	RecordLimit       wire.RecordLimit
}

// Default returns the value of a config that no client has set, or "" if it has none.
func (t *Topic) Default(c *Config) string {
	if c.Name == minInSync {
		return strconv.Itoa(t.Replicas/2 + 1)
	}
	return c.byDefault
}

// Value returns the value of a config that is in effect, or "" if there is none. If the topic gives less than a client
// has asked for, shortfall is a sentence with the reason.
func (t *Topic) Value(c *Config) (value, shortfall string) {
	asked := t.Settings[c.Name]
	byDefault := t.Default(c)
	switch {
	case c.Name == MaxMessageBytes:
		return t.maxMessageBytes(asked)
	case asked == "":
		return byDefault, ""
	case !c.valid(asked):
		return byDefault, "The value must be " + c.expected() + "."
	}
	n, _ := strconv.ParseInt(asked, 10, 64)
	on := strings.EqualFold(asked, "true")
	limited := n < number(forever)
	switch name := c.Name; {
	case name == minInSync && n > number(byDefault):
		return byDefault, "A record is acknowledged when a majority of the replicas have synced it."
	case name == maxCompactionLag && limited && t.Compacted:
		return forever, "Compaction has no deadline. To remove records by a certain time, erase them."
	case name == uncleanElection && on:
		return byDefault, "A replica that lacks acknowledged records is never elected."
	case name == remoteStorage && on && !t.Tiered:
		return "false", "Only an operator turns on tiered storage, with tidewire stream edit --tier-after."
	case (name == timestampBefore || name == timestampAfter || name == timestampDifference) && limited:
		return forever, "Nodes do not compare the timestamp of a record with their clock."
	}
	return asked, ""
}
