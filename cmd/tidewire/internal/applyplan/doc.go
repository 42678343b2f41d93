// Package applyplan reads and writes the file of `tidewire apply`, and decides which steps make a cluster match it.
// It does no I/O.
//
// All YAML documents of all files together make one File. Each of the four sections may be missing:
//
//	streams:
//	  orders:
//	    partitions: 4
//	    max_age: 30d
//	consumers:
//	  billing:
//	    filter: orders.>
//	rules:
//	  - allow shop publish,read orders.>
//	  - member alice shop
//	quotas:
//	  shop:
//	    publish_bytes: 1MiB
//
// The keys are defined by the tables in fields.go and in package streamsettings. Parse, File.Text and Make all use
// those tables, so they agree on what a value means. Make returns no step for the result of Export.
package applyplan

import (
	"fmt"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/auth"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Kind is a kind of thing that a file describes.
type Kind string

// The kinds. The section of a kind has its name in the plural.
const (
	KindStream   Kind = "stream"
	KindConsumer Kind = "consumer"
	KindRule     Kind = "rule"
	KindQuota    Kind = "quota"
)

// File is the desired state of a cluster.
type File struct {
	Has       map[Kind]bool // the sections of the file, also the empty ones
	Streams   []Stream
	Consumers []Consumer
	Rules     []auth.Rule // in their normal form
	Quotas    []auth.Quota
}

// Stream has the name, the subjects and the settings of a stream. Partitions or Replicas of 0 mean as many as the stream
// has, or the default for a new one.
type Stream struct{ *adminv1.Stream }

// Filters returns the filters that the stream captures.
func (s *Stream) Filters() []string {
	if len(s.Subjects) == 0 {
		return []string{s.Name, s.Name + ".>"}
	}
	return s.Subjects
}

// Consumer has the settings of a consumer or queue. A zero field means its default.
type Consumer struct {
	Name          string
	Queue         bool
	Filters       []string // sorted
	AckWait       time.Duration
	MaxDeliveries uint64
	Backoff       []time.Duration
	DeadLetter    string
	DiscardFailed bool
	Expire        time.Duration
	FromNext      bool // a new consumer skips the stored records; ignored if the consumer exists
}

// Mistakes has one sentence for each mistake in a file, or for each change that is not possible.
type Mistakes []string

// mostMistakes is how many mistakes Error lists.
const mostMistakes = 20

func (m Mistakes) Error() string {
	text := strings.Join(m[:min(len(m), mostMistakes)], "\n")
	if len(m) > mostMistakes {
		text += fmt.Sprintf("\nand %d more", len(m)-mostMistakes)
	}
	return text
}
