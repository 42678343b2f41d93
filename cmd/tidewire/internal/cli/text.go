package cli

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/tidewire/tidewire/internal/record/recordjson"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/storage"
)

// NodeList formats node ids as "1,2,3", or as a dash if there are none.
func NodeList(nodes []uint64) string {
	var s []string
	for _, n := range nodes {
		s = append(s, strconv.FormatUint(n, 10))
	}
	return prose.OrDash(strings.Join(s, ","))
}

// ConsumerUse describes a consumer in one sentence: its filters, its lag, its failed jobs and how many clients use
// it. That helps the user to recognize it, since several teams may have chosen the same name.
func ConsumerUse(c *adminv1.Consumer) string {
	lag := "a lag of " + prose.AtMost(c.Lag.GetAtMost(), prose.Plural(c.Lag.GetRecords(), "record"))
	if c.UnknownPartitions > 0 {
		lag += fmt.Sprintf(" (%s not known)", prose.Plural(c.UnknownPartitions, "partition"))
	}
	if c.Failed > 0 {
		lag += " and " + prose.Plural(c.Failed, "failed job")
	}
	return fmt.Sprintf("It reads %s, has %s, and %s it.", prose.Printable(strings.Join(c.Filters, " and ")),
		lag, prose.Numbered(len(c.Members), "client uses", "clients use"))
}

// OffsetsText formats the half-open range of offsets [start, end).
func OffsetsText(start, end storage.Offset) string {
	switch {
	case end == math.MaxUint64:
		return fmt.Sprintf("offsets from %s on", prose.Count(uint64(start)))
	case start == end:
		return "no offsets"
	}
	return fmt.Sprintf("offsets [%s, %s)", prose.Count(uint64(start)), prose.Count(uint64(end)))
}

// Quoted returns b as a quoted Go string. Unless full is set, it truncates b to 80 bytes.
func Quoted(b []byte, full bool) string {
	const most = 80
	if full || len(b) <= most {
		return strconv.Quote(string(b))
	}
	return fmt.Sprintf("%s… %s bytes", strconv.Quote(string(b[:most])), prose.Count(len(b)))
}

// RestsOn describes the durability that an ack guarantees, such as "fsynced on 2 of 3".
func RestsOn(quorum, voters int) string { return fmt.Sprintf("fsynced on %d of %d", quorum, voters) }

// MostParts is how many partitions or reasons a preview lists.
const MostParts = 10

// TimeLayout is the layout in which commands print the time of a record.
const TimeLayout = recordjson.TimeLayout
