package impact

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// Dangers returns warnings, one a line, for a change of a stream from now to next. Estimate covers lower retention
// limits. next is the whole stream, mask names the fields that change, and preview is the answer to validate_only.
func Dangers(now, next *adminv1.Stream, mask *fieldmaskpb.FieldMask, preview *adminv1.UpdateStreamResponse) string {
	var b strings.Builder
	if Thins(now, next) {
		fmt.Fprintf(&b, "It keeps only %s, and permanently deletes the older ones.\n", NewestOfKey(next.KeepLatest))
		if now.KeepLatest == 0 {
			b.WriteString(Compacts + "\n")
		}
	}
	for _, old := range now.Subjects {
		if !slices.ContainsFunc(next.Subjects, func(filter string) bool { return wire.Covers(filter, old) }) {
			fmt.Fprintf(&b, "It stops capturing %s. The records that are stored stay.\n", prose.Printable(old))
		}
	}
	if next.Sealed && !now.Sealed {
		b.WriteString("It will never take a record again.\n")
	}
	if text, danger := Spread(now, next, mask, preview); danger {
		b.WriteString(text)
	}
	return b.String()
}

// Spread describes a change of the numbers of replicas and partitions, and reports whether it deserves a warning.
func Spread(
	now, next *adminv1.Stream, mask *fieldmaskpb.FieldMask, preview *adminv1.UpdateStreamResponse,
) (text string, danger bool) {
	var b strings.Builder
	if slices.Contains(mask.GetPaths(), "replicas") {
		if next.Replicas == now.Replicas {
			fmt.Fprintf(&b, "stream %s already asks for %s of each partition",
				now.Name, prose.Plural(next.Replicas, "replica"))
		} else {
			fmt.Fprintf(&b, "stream %s gets %s of each partition instead of %d",
				now.Name, prose.Plural(next.Replicas, "replica"), now.Replicas)
		}
		if work := preview.GetWork(); work.GetReplicas() > 0 {
			fmt.Fprintf(&b, ": the nodes copy %s", Copies(work.Replicas, work.Bytes))
		}
		b.WriteString("\n")
		if next.Replicas < now.Replicas && next.Replicas < 3 {
			danger = true
			b.WriteString(map[uint32]string{
				1: "Its records are then on one disk: if that disk is lost, so are they.\n",
				2: "Publishers then need both nodes of a partition.\n",
			}[next.Replicas])
		}
	}
	if slices.Contains(mask.GetPaths(), "partitions") {
		if next.Partitions == now.Partitions {
			fmt.Fprintf(&b, "stream %s already has %s\n", now.Name, prose.Plural(next.Partitions, "partition"))
		} else {
			fmt.Fprintf(&b, "stream %s gets %s instead of %s, and can never have fewer again\n",
				now.Name, prose.Plural(next.Partitions, "partition"), prose.Count(now.Partitions))
		}
		if now.NatsSettings != "" && now.Partitions == 1 && next.Partitions > 1 {
			danger = true
			b.WriteString("A NATS client has set this stream. NATS clients cannot use a stream with several partitions.\n")
		}
		hasRecords := slices.ContainsFunc(now.PartitionStates, func(p *adminv1.Partition) bool {
			return recordsOf(p) > 0
		})
		if hasRecords && next.Partitions > now.Partitions {
			danger = true
			b.WriteString(
				"A key can belong to another partition from now on. Its old and new records are then in two partitions,\n" +
					"and a reader can get the new ones first. Within a partition, the order is kept.\n")
		}
		if warning := repeats(preview.GetUnfinishedWork()); warning != "" {
			danger = true
			b.WriteString(warning)
		}
	}
	return b.String(), danger
}

// repeats warns of the work that can store a record twice in a stream with more partitions. It returns "" for none.
func repeats(work *adminv1.UnfinishedWork) string {
	var lines, steps []string
	if names := work.GetConsumers(); len(names) > 0 {
		lines = append(lines, "consumers with unfinished jobs: "+prose.Printable(prose.SomeNames(names)))
	}
	if hidden := work.GetHiddenConsumers(); hidden > 0 {
		lines = append(lines, prose.Plural(hidden, "consumer")+" with unfinished jobs that you may not see")
	}
	if len(lines) > 0 {
		steps = append(steps, "let the consumers finish these jobs, also the failed ones, and stop their workers")
	}
	if imports := work.GetImports(); imports > 0 {
		lines = append(lines, prose.Plural(imports, "unfinished import")+" (pub --id)")
		steps = append(steps, "run the imports to their end")
	}
	if work.GetPartial() {
		lines = append(lines, "any work in the partitions that do not answer")
		steps = append(steps, "wait until all partitions answer")
	}
	if len(lines) == 0 {
		return ""
	}
	return "No record is lost, but this work can store one twice, because its repeat may go to another partition:\n  " +
		strings.Join(lines, "\n  ") + "\nTo avoid that, first " + strings.Join(steps, "; ") + ".\n"
}

// Copies says how many replicas have to be copied, and their size.
func Copies(replicas uint32, bytes uint64) string {
	return fmt.Sprintf("%s (%s)", prose.Plural(replicas, "replica"), prose.Size(bytes))
}

// Compacts is what a user should know before a stream becomes compacted.
const Compacts = "Consumers skip those that they have not read yet. " +
	"Compaction cannot be turned off, and the stream gets no more partitions."

// Thins reports whether the stream next keeps fewer records of each key than now.
func Thins(now, next *adminv1.Stream) bool {
	return next.KeepLatest > 0 && (now.KeepLatest == 0 || next.KeepLatest < now.KeepLatest)
}

// NewestOfKey says what a stream with this keep_latest keeps.
func NewestOfKey(latest uint32) string {
	if latest == 1 {
		return "the newest record of each key"
	}
	return fmt.Sprintf("the newest %d records of each key", latest)
}
