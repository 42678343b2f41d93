// Package streamsettings has the table of the settings of a stream. The table gives the flags of `stream create` and
// `stream edit`, the keys of `apply` and `export`, their update masks, and what a mirror copies. A backup stores the
// whole message of the admin API, so it needs no entry.
//
// The subjects are not in the table: they are a list, and each command changes it in its own way.
package streamsettings

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidewire/tidewire/internal/text/units"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// All has the settings in the order in which `export` writes them.
var All = []Setting{
	{
		Key:      "partitions",
		Least:    1,
		Most:     wire.MaxPartitions,
		Default:  1,
		Native:   true,
		Local:    true,
		Help:     "number of partitions; the key of a record selects its partition",
		EditHelp: "number of partitions; it can only grow",
	},
	{
		Key:      "replicas",
		Least:    1,
		Most:     wire.MaxReplicas,
		Native:   true,
		Local:    true,
		Help:     "number of nodes that store each partition (default 3, or all nodes if there are fewer)",
		EditHelp: "number of nodes that store each partition",
	},
	{
		Key:      "max_age",
		path:     "retention.max_age",
		Unit:     Duration,
		Native:   true,
		Help:     "how long the stream keeps records: 36h, 7d, 2w (default for ever)",
		EditHelp: "how long the stream keeps records: 36h, 7d, 2w; none: for ever",
	},
	{
		Key:      "max_bytes",
		path:     "retention.max_bytes",
		Unit:     Bytes,
		Native:   true,
		Help:     "soft limit per partition: keep the newest `BYTES`: 500MB, 10GiB (default all)",
		EditHelp: "soft limit per partition: keep the newest `BYTES`; 0: all",
	},
	{
		Key:      "max_records",
		path:     "retention.max_records",
		Native:   true,
		Help:     "soft limit per partition: keep the newest `N` records (default all)",
		EditHelp: "soft limit per partition: keep the newest `N` records; 0: all",
	},
	{
		Key:      "keep_latest",
		Most:     wire.MaxKeepLatest,
		Native:   true,
		Help:     "compaction: keep only the newest `N` records of each key, at most 64 (default all)",
		EditHelp: "compaction: keep only the newest `N` records of each key; it cannot be turned off",
	},
	{
		Key:   "id_window",
		Unit:  Duration,
		Least: uint64(wire.MinIDWindow),
		Most:  uint64(wire.MaxIDWindow),
		Unset: uint64(wire.MinIDWindow),
		Fine:  true,
		Help:  "how long each partition remembers the last 262,144 ids of records: 1h, 7d; none: 2m",
	},
	{
		Key:      "max_record_bytes",
		Unit:     Bytes,
		Most:     wire.MaxRecord,
		Unset:    wire.MaxBatch,
		Help:     "the largest record that clients may publish, at most 16MiB (default 1MiB)",
		EditHelp: "the largest record that clients may publish, at most 16MiB; 0: 1MiB",
	},
	{
		Key:      "max_publish_rate",
		Unit:     Bytes,
		Least:    wire.LeastRateLimit,
		Help:     "throttle publishers to `BYTES` a second in all: 500KB, 10MiB (default no limit)",
		EditHelp: "throttle publishers to `BYTES` a second in all: 500KB, 10MiB; 0: no limit",
	},
	{
		Key:   "tier_after",
		path:  "tiering.after",
		mask:  "tiering",
		Unit:  Duration,
		Local: true,
		Help:  "move older records to tiered storage: 24h, 7d; none: not for their age",
	},
	{
		Key:   "tier_bytes",
		path:  "tiering.local_bytes",
		mask:  "tiering",
		Unit:  Bytes,
		Local: true,
		Help:  "move the oldest records if a partition has more `BYTES` on disk; 0: not for its size",
	},
	{
		Key:      "sealed",
		flag:     "seal",
		Unit:     Switch,
		EditHelp: "take no more records, for ever",
	},
}

// Setting describes one setting. Its value is a number in its unit, and 0 means that it is not set.
type Setting struct {
	Key         string // in the file of apply
	Unit        Unit
	Least, Most uint64 // 0: no limit. A Duration or Bytes may always be 0.
	Default     uint64 // of the flag of stream create
	Unset       uint64 // the value that applies while the setting is not set, if there is one
	Fine        bool   // nodes take a Duration with a fraction of a millisecond
	Help        string // of the flag; empty: stream create has none
	EditHelp    string // of the flag of stream edit; default: Help
	Native      bool   // client.StreamConfig has it. stream create needs the admin API for the others.
	Local       bool   // a mirror does not copy it from the settings of its source

	path string // of the field in adminv1.Stream; default: Key
	mask string // default: path
	flag string // default: Key with hyphens
}

// Unit says what the value of a setting counts.
type Unit int

// The units.
const (
	Count Unit = iota
	Bytes
	Duration // nanoseconds
	Switch   // 0 or 1
)

// Of returns the setting with a key of the table.
func Of(key string) Setting {
	return All[slices.IndexFunc(All, func(s Setting) bool { return s.Key == key })]
}

// Flag returns the name of the setting's flag.
func (s Setting) Flag() string { return cmp.Or(s.flag, strings.ReplaceAll(s.Key, "_", "-")) }

// Mask returns the path that an update names to change the setting. Settings with the same path change together.
func (s Setting) Mask() string { return cmp.Or(s.mask, s.path, s.Key) }

// Harmless reports whether a change of the setting from one value to another is possible, and neither deletes a record
// nor leaves it with fewer copies. It is false for a setting that it does not know.
func (s Setting) Harmless(from, to uint64) bool {
	switch s.Key {
	case "max_age", "max_bytes", "max_records":
		return to == 0 || (from != 0 && to >= from) // 0 means no limit
	case "replicas":
		return to >= from
	case "keep_latest":
		return from != 0 && to >= from
	case "id_window", "max_record_bytes", "max_publish_rate", "tier_after", "tier_bytes":
		return true
	}
	return false
}

// Get returns the value of the setting in st.
func (s Setting) Get(st *adminv1.Stream) uint64 {
	m, field := s.find(st, protoreflect.Message.Get)
	switch {
	case !m.Has(field):
		return 0
	case s.Unit == Switch:
		return 1
	case s.Unit == Duration:
		return uint64(m.Get(field).Message().Interface().(*durationpb.Duration).AsDuration())
	}
	return m.Get(field).Uint()
}

// Set changes the setting in st. A value that is too large for its field becomes the largest one that fits.
func (s Setting) Set(st *adminv1.Stream, n uint64) {
	if n == s.Get(st) { // an empty Tiering is not the same as none
		return
	}
	m, field := s.find(st, protoreflect.Message.Mutable)
	switch {
	case n == 0:
		m.Clear(field)
	case s.Unit == Switch:
		m.Set(field, protoreflect.ValueOfBool(true))
	case s.Unit == Duration:
		m.Set(field, protoreflect.ValueOfMessage(durationpb.New(time.Duration(n)).ProtoReflect()))
	case field.Kind() == protoreflect.Uint32Kind:
		m.Set(field, protoreflect.ValueOfUint32(uint32(min(n, math.MaxUint32))))
	default:
		m.Set(field, protoreflect.ValueOfUint64(n))
	}
}

// Text returns the exact form of a value of the setting.
func (s Setting) Text(n uint64) string {
	switch {
	case n == 0:
		return "none"
	case s.Unit == Switch:
		return "yes"
	case s.Unit == Duration:
		return units.DurationText(time.Duration(n))
	case s.Unit == Bytes && n <= math.MaxInt64:
		return units.BytesText(int64(n))
	}
	return strconv.FormatUint(n, 10)
}

// CheckBytes checks the result of parsing a value in Bytes.
func (s Setting) CheckBytes(n uint64, err error) (uint64, error) {
	if err == nil && s.Most > 0 && n > s.Most {
		err = fmt.Errorf("it is above %dMiB", s.Most>>20)
	} else if err == nil && n > 0 && n < s.Least {
		err = fmt.Errorf("it is below %dKiB", s.Least>>10)
	}
	return n, err
}

// getter is the method Get or Mutable of a message.
type getter func(protoreflect.Message, protoreflect.FieldDescriptor) protoreflect.Value

// find returns the field of the setting, and the message in st that has it.
func (s Setting) find(st *adminv1.Stream, get getter) (m protoreflect.Message, field protoreflect.FieldDescriptor) {
	m = st.ProtoReflect()
	for name := range strings.SplitSeq(cmp.Or(s.path, s.Key), ".") {
		if field != nil {
			m = get(m, field).Message()
		}
		field = m.Descriptor().Fields().ByName(protoreflect.Name(name))
	}
	return m, field
}
