package kafkatopic

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/tidewire/tidewire/proto/wire"
)

// Names of configs.
const (
	RetentionTime    = "retention.ms"
	RetentionBytes   = "retention.bytes"
	TimestampType    = "message.timestamp.type"
	MinCompactionLag = "min.compaction.lag.ms"
	DeleteRetention  = "delete.retention.ms"
	MaxMessageBytes  = "max.message.bytes"

	maxCompactionLag    = "max.compaction.lag.ms"
	minInSync           = "min.insync.replicas"
	uncleanElection     = "unclean.leader.election.enable"
	remoteStorage       = "remote.storage.enable"
	timestampBefore     = "message.timestamp.before.max.ms"
	timestampAfter      = "message.timestamp.after.max.ms"
	timestampDifference = "message.timestamp.difference.max.ms"
)

// LogAppendTime is a value of TimestampType.
const LogAppendTime = "LogAppendTime"

const forever = "9223372036854775807"

// The types of values, with the numbers that DescribeConfigs uses.
const (
	typeBool   = 1
	typeString = 2
	typeInt    = 3
	typeLong   = 5
	typeDouble = 6
	typeList   = 7
)

// Config is a topic config.
type Config struct {
	Name   string
	Type   int8
	Broker string // the broker config that has its default; empty if nodes describe none

	byDefault string   // empty: it has no default, because it only tunes Kafka's storage
	least     int64    // of an integer
	oneOf     []string // of a string; nil: any
	lenient   bool     // an invalid value is accepted for compatibility, but does not hold
}

// Configs are the topic configs of Kafka 3 and 4, except for cleanup.policy.
var Configs = []Config{
	{Name: RetentionTime, Type: typeLong, Broker: "log.retention.ms", byDefault: "-1", least: -1},
	{Name: RetentionBytes, Type: typeLong, Broker: "log.retention.bytes", byDefault: "-1", least: -1},
	{
		Name:      TimestampType,
		Type:      typeString,
		Broker:    "log.message.timestamp.type",
		byDefault: "CreateTime",
		oneOf:     []string{"CreateTime", LogAppendTime},
	},
	{Name: MinCompactionLag, Type: typeLong, Broker: "log.cleaner.min.compaction.lag.ms", byDefault: "0"},
	{
		Name:      DeleteRetention,
		Type:      typeLong,
		Broker:    "log.cleaner.delete.retention.ms",
		byDefault: fmt.Sprint(MinTombstoneTime.Milliseconds()),
		lenient:   true,
	},

	// Topic.Value limits these.
	{Name: MaxMessageBytes, Type: typeInt, Broker: "message.max.bytes", byDefault: fmt.Sprint(wire.MaxBatch), least: 1},
	{Name: minInSync, Type: typeInt, Broker: minInSync, least: 1, lenient: true},
	{
		Name:      maxCompactionLag,
		Type:      typeLong,
		Broker:    "log.cleaner.max.compaction.lag.ms",
		byDefault: forever,
		least:     1,
		lenient:   true,
	},
	{Name: uncleanElection, Type: typeBool, Broker: uncleanElection, byDefault: "false"},
	{Name: remoteStorage, Type: typeBool},
	{Name: timestampBefore, Type: typeLong},
	{Name: timestampAfter, Type: typeLong},
	{Name: timestampDifference, Type: typeLong},

	// These have no effect. Clients can only set them and read them back.
	{
		Name:      "compression.type",
		Type:      typeString,
		Broker:    "compression.type",
		byDefault: "producer",
		lenient:   true,
		oneOf:     []string{"producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"},
	},
	{Name: "compression.gzip.level", Type: typeInt, least: -1},
	{Name: "compression.lz4.level", Type: typeInt, least: 1},
	{Name: "compression.zstd.level", Type: typeInt, least: -1 << 17},
	{Name: "file.delete.delay.ms", Type: typeLong, lenient: true},
	{Name: "flush.messages", Type: typeLong, lenient: true},
	{Name: "flush.ms", Type: typeLong, lenient: true},
	{Name: "follower.replication.throttled.replicas", Type: typeList},
	{Name: "index.interval.bytes", Type: typeInt, lenient: true},
	{Name: "leader.replication.throttled.replicas", Type: typeList},
	{Name: "local.retention.bytes", Type: typeLong, least: -2},
	{Name: "local.retention.ms", Type: typeLong, least: -2},
	{Name: "message.downconversion.enable", Type: typeBool},
	{Name: "message.format.version", Type: typeString},
	{Name: "min.cleanable.dirty.ratio", Type: typeDouble, lenient: true},
	{Name: "preallocate", Type: typeBool, lenient: true},
	{Name: "remote.log.copy.disable", Type: typeBool},
	{Name: "remote.log.delete.on.disable", Type: typeBool},
	{Name: "segment.bytes", Type: typeInt, lenient: true},
	{Name: "segment.index.bytes", Type: typeInt, lenient: true},
	{Name: "segment.jitter.ms", Type: typeLong, lenient: true},
	{Name: "segment.ms", Type: typeLong, lenient: true},
}

func find(name string) *Config {
	if i := slices.IndexFunc(Configs, func(c Config) bool { return c.Name == name }); i >= 0 {
		return &Configs[i]
	}
	return nil
}

func (c *Config) valid(value string) bool {
	if len(value) > maxValue {
		return false
	}
	switch c.Type {
	case typeBool:
		return strings.EqualFold(value, "true") || strings.EqualFold(value, "false")
	case typeInt, typeLong:
		n, err := strconv.ParseInt(value, 10, 64)
		return err == nil && n >= c.least || c.Name == MaxMessageBytes && n == math.MaxInt64 // RecordLimit caps it
	case typeDouble:
		ratio, err := strconv.ParseFloat(value, 64)
		return err == nil && ratio >= 0 && ratio <= 1
	}
	return c.oneOf == nil || slices.Contains(c.oneOf, value)
}

// expected describes the valid values.
func (c *Config) expected() string {
	switch {
	case c.Type == typeBool:
		return "true or false"
	case c.Type == typeInt || c.Type == typeLong:
		return fmt.Sprintf("a whole number of at least %d", c.least)
	case c.Type == typeDouble:
		return "a number from 0 to 1"
	case c.oneOf != nil:
		return strings.Join(c.oneOf, " or ")
	}
	return fmt.Sprintf("at most %d bytes", maxValue)
}
