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

// NodeList lists nodes.
func NodeList(nodes []uint64) string {
	var s []string
	for _, n := range nodes {
		s = append(s, strconv.FormatUint(n, 10))
	}
	return prose.OrDash(strings.Join(s, ","))
}

// ConsumerUse says what a consumer reads, how far it is behind, and how many programs use it. Several teams may have its name.
func ConsumerUse(c *adminv1.Consumer) string {
	lag := "a lag of " + prose.AtMost(c.Lag.GetAtMost(), prose.Plural(c.Lag.GetRecords(), "record"))
	if c.UnknownPartitions > 0 {
		lag += fmt.Sprintf(" (%s not known)", prose.Plural(c.UnknownPartitions, "partition"))
	}
	return fmt.Sprintf("It reads %s, has %s, and %s it.", prose.Printable(strings.Join(c.Filters, " and ")),
		lag, prose.Numbered(len(c.Members), "client uses", "clients use"))
}

// OffsetsText is a half-open range of offsets.
func OffsetsText(start, end storage.Offset) string {
	switch {
	case end == math.MaxUint64:
		return fmt.Sprintf("offsets from %s on", prose.Count(uint64(start)))
	case start == end:
		return "no offsets"
	}
	return fmt.Sprintf("offsets [%s, %s)", prose.Count(uint64(start)), prose.Count(uint64(end)))
}

// Quoted is b with everything unprintable escaped, cut at 80 bytes unless all of it is wanted.
func Quoted(b []byte, full bool) string {
	const most = 80
	if full || len(b) <= most {
		return strconv.Quote(string(b))
	}
	return fmt.Sprintf("%s… %s bytes", strconv.Quote(string(b[:most])), prose.Count(len(b)))
}

// RestsOn is what an ack stands for.
func RestsOn(quorum, voters int) string { return fmt.Sprintf("fsynced on %d of %d", quorum, voters) }

// MostParts is how many partitions or reasons a preview lists.
const MostParts = 10

const TimeLayout = recordjson.TimeLayout
