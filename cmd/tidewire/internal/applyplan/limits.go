package applyplan

import (
	"strconv"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/config"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// none is the word for a limit that is not set.
const none = "none"

// isNone reports whether s means that there is no limit.
func isNone(s string) bool {
	s = strings.ToLower(strings.TrimSpace(s))
	return s == none || s == "unlimited"
}

// CountsBytes reports whether l is a number of bytes.
func CountsBytes(l auth.Limit) bool { return strings.HasSuffix(l.String(), "_bytes") }

// IsRate reports whether l is a limit per second.
func IsRate(l auth.Limit) bool { return l <= auth.ReadRecords }

// ParseLimit parses the value of a limit of a quota. It returns 0 for "none". A rate may end in "/s".
func ParseLimit(l auth.Limit, s string) (uint64, error) {
	if IsRate(l) {
		s = strings.TrimSuffix(strings.TrimSpace(s), "/s")
	}
	switch {
	case CountsBytes(l):
		return parseBytes(s)
	case isNone(s):
		return 0, nil
	}
	return config.ParseCount(s)
}

func parseBytes(s string) (uint64, error) {
	if isNone(s) {
		return 0, nil
	}
	return config.ParseBytes(s)
}

// LimitText writes the value of a limit exactly. ParseLimit can read the result.
func LimitText(l auth.Limit, n uint64) string {
	if CountsBytes(l) {
		return bytesText(n)
	}
	return countText(n)
}

func countText(n uint64) string {
	if n == 0 {
		return none
	}
	return strconv.FormatUint(n, 10)
}

// bytesText writes n in the largest unit that divides it, binary or decimal.
func bytesText(n uint64) string {
	text := countText(n)
	if n == 0 || n > auth.MaxAmount {
		return text
	}
	for _, unit := range []string{"kB", "MB", "GB", "TB"} { // each step replaces three zeros with the next unit
		digits := strings.TrimRight(text, "kMGTB")
		if thousands, ok := strings.CutSuffix(digits, "000"); ok {
			text = thousands + unit
		}
	}
	// Prefer the binary form unless it is longer, not counting the "i" of its unit.
	if binary := config.BytesText(int64(n)); len(binary) <= len(text)+1 && strings.HasSuffix(binary, "B") {
		return binary
	}
	return text
}

// amountField returns the protobuf field of m that has the name of limit number l.
func amountField(m *adminv1.QuotaAmounts, l int) protoreflect.FieldDescriptor {
	return m.ProtoReflect().Descriptor().Fields().ByName(protoreflect.Name(auth.Limit(l).String()))
}

// Amounts converts the numbers of the admin API. m may be nil.
func Amounts(m *adminv1.QuotaAmounts) (a auth.Amounts) {
	for l := range a {
		a[l] = m.ProtoReflect().Get(amountField(m, l)).Uint()
	}
	return a
}

// QuotaMessage converts a quota for the admin API.
func QuotaMessage(q auth.Quota) *adminv1.Quota {
	m := new(adminv1.QuotaAmounts)
	for l, n := range q.Limits {
		m.ProtoReflect().Set(amountField(m, l), protoreflect.ValueOfUint64(n))
	}
	return &adminv1.Quota{Who: q.Who, Limits: m}
}
