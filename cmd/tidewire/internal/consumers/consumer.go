package consumers

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const consumerLong = `A consumer is a named reader whose progress the cluster stores. There are two kinds:
  group  sub --as NAME: each partition is assigned to one member, which commits offsets
  queue  sub --queue NAME: each record goes to one worker, which acks it

The first member creates a consumer; so do tidewire consumer create and tidewire apply. Go
applications join with Client.Consumer and Client.Queue.`

// Command returns `tidewire consumer`.
func Command(a *cli.App) *cobra.Command {
	c := &cobra.Command{
		Use:     "consumer",
		Aliases: []string{"consumers"},
		Short:   "Create, change, seek, pause and remove consumers: groups and queues",
		Long:    consumerLong,
		Example: "  tidewire consumer ls\n  tidewire consumer show billing\n  tidewire consumer seek billing 10m",
	}
	c.AddCommand(consumerLsCommand(a), consumerShowCommand(a), consumerCreateCommand(a), consumerEditCommand(a),
		consumerSeekCommand(a), consumerPauseCommand(a), consumerResumeCommand(a), consumerRejectCommand(a),
		consumerFailedCommand(a), consumerRedriveCommand(a), consumerDiscardCommand(a), consumerConfirmCommand(a), consumerRmCommand(a))
	return c
}

// consumerJSON is a consumer as --json prints it.
type consumerJSON struct {
	Name          string                  `json:"name" doc:"name of the consumer"`
	Kind          string                  `json:"kind" doc:"positions for a consumer group, or queue"`
	Filters       []string                `json:"filters" doc:"the subjects that the consumer gets"`
	Members       []string                `json:"members" doc:"the members that are connected now"`
	Lag           lagJSON                 `json:"lag" doc:"the lag in all partitions"`
	Lost          uint64                  `json:"lost,omitempty" doc:"retention has deleted at most so many records before the consumer had processed them"`
	Delayed       uint64                  `json:"delayed,omitempty" doc:"a queue: records that are not due, or wait for such a record of their key; they are not in lag"`
	NextDue       float64                 `json:"next_due_s,omitempty" doc:"a queue: seconds until the first of these is due"`
	AckWait       float64                 `json:"ack_wait_s,omitempty" doc:"a queue: how long a worker may take for a record, in seconds"`
	MaxDeliveries uint32                  `json:"max_deliveries,omitempty" doc:"a queue: after so many deliveries a record becomes a failed job or a dead letter"`
	DeadLetter    string                  `json:"dead_letter,omitempty" doc:"a queue: the subject of dead letters"`
	DiscardFailed bool                    `json:"discard_failed,omitempty" doc:"a queue without dead_letter: it drops a job that fails for good"`
	Failed        uint64                  `json:"failed,omitempty" doc:"a queue: the failed jobs that it keeps; they are not in lag"`
	DeadLetters   *letterCountJSON        `json:"dead_letters,omitempty" doc:"a queue with dead_letter: their number; only in consumer show, and if you may read them"`
	Expire        float64                 `json:"expire_s,omitempty" doc:"the cluster forgets the consumer after this time without members, in seconds"`
	Paused        bool                    `json:"paused,omitempty" doc:"no member gets records"`
	PausedUntil   time.Time               `json:"paused_until,omitzero" doc:"when the pause ends, if it ends by itself"`
	Unknown       uint32                  `json:"unknown_partitions,omitempty" doc:"partitions that do not answer; the other fields do not count them"`
	Partitions    []consumerPartitionJSON `json:"partitions,omitempty" doc:"progress in each partition; only in consumer show"`

	NoStream   bool           `json:"no_stream,omitempty" doc:"it reads no stream now, so it has settings but no offsets"`
	ImportNote string         `json:"import_note,omitempty" doc:"what an upgrade or a restore had to decide; consumer confirm clears it"`
	SameName   []namesakeJSON `json:"same_name,omitempty" doc:"each consumer, if several have this name; the other fields sum them up"`

	silent      bool // no partition answers
	keepsFailed bool
}

// namesakeJSON is one of several consumers with a name.
type namesakeJSON struct {
	ID      uint64   `json:"id,omitempty" doc:"for consumer rm --id; NATS consumers and Kafka groups have none"`
	Kind    string   `json:"kind" doc:"positions for a consumer group, or queue"`
	Filters []string `json:"filters" doc:"the subjects that it gets"`
	Streams []string `json:"streams" doc:"the streams that it reads"`
	Paused  bool     `json:"paused,omitempty" doc:"no member gets records"`
}

func (n *namesakeJSON) row() []string {
	id := "without id"
	from := noStream
	if n.ID != 0 {
		id = fmt.Sprint("id ", n.ID)
	}
	if len(n.Streams) > 0 {
		from = " from " + prose.SomeNames(n.Streams)
	}
	if n.Paused {
		from += ", paused"
	}
	return []string{id, kindText(n.Kind) + ", reads " + strings.Join(n.Filters, " ") + from}
}

// splitByName returns the single consumers in c. If several consumers share a name, c is their sum.
func splitByName(c *adminv1.Consumer) []*adminv1.Consumer {
	if len(c.SameName) > 0 {
		return c.SameName
	}
	return []*adminv1.Consumer{c}
}

const noStream = " (no stream)"

func (c *consumerJSON) readsText() string {
	text := strings.Join(c.Filters, " ")
	if c.NoStream {
		text += noStream
	}
	if len(c.SameName) > 0 {
		text += fmt.Sprintf(" (%d consumers)", len(c.SameName))
	}
	return text
}

func kindText(kind string) string {
	if kind == "positions" {
		return "group"
	}
	return kind
}

type lagJSON struct {
	Records uint64  `json:"records" doc:"records that are not committed or acked"`
	AtMost  bool    `json:"at_most,omitempty" doc:"records is an upper limit: the nodes have not counted yet which records match the filters"`
	Bytes   uint64  `json:"bytes" doc:"about how many bytes these use on disk"`
	Age     float64 `json:"age_s" doc:"seconds since the broker received the oldest of them, or since its delay ended; 0 if there is none"`

	aged bool // Age is known; the nodes leave it out of a list with very many consumers
}

type consumerPartitionJSON struct {
	Stream       string  `json:"stream" doc:"name of the stream"`
	Partition    uint32  `json:"partition" doc:"number of the partition, from 0"`
	Position     uint64  `json:"position" doc:"the committed offset: all records below it are committed or acked"`
	Above        uint64  `json:"finished_above,omitempty" doc:"a queue: acked records above the committed offset"`
	InFlight     uint64  `json:"in_flight,omitempty" doc:"a queue: records that workers have"`
	Waiting      uint64  `json:"waiting,omitempty" doc:"a queue: records that await redelivery, or for an earlier record with the same key"`
	Delayed      uint64  `json:"delayed,omitempty" doc:"a queue: records that are not due, or wait for such a record of their key"`
	Full         bool    `json:"full,omitempty" doc:"a queue: so many records wait that it takes no later ones"`
	Failed       uint64  `json:"failed,omitempty" doc:"a queue: the failed jobs that it keeps"`
	FullOfFailed bool    `json:"full_of_failed,omitempty" doc:"a queue: it is full because of its failed jobs"`
	Lost         uint64  `json:"lost,omitempty" doc:"retention has deleted at most so many records before the consumer had processed them"`
	Owner        string  `json:"owner,omitempty" doc:"the member that reads the partition"`
	Stalled      float64 `json:"stalled_s,omitempty" doc:"the owner has had records for so many seconds and committed none of them: perhaps it hangs"`
	First        uint64  `json:"first_offset" doc:"offset of the oldest record that the partition keeps"`
	Next         uint64  `json:"next_offset" doc:"offset that the next record will get"`
	Lag          lagJSON `json:"lag" doc:"the lag in this partition"`

	Oldest *unfinishedJSON `json:"oldest,omitempty" doc:"the oldest unprocessed record, if it has failed or has waited for 10 seconds"`
}

type unfinishedJSON struct {
	Offset    uint64 `json:"offset" doc:"offset of the record"`
	Subject   string `json:"subject,omitempty" doc:"its subject; missing if the node has not read the record"`
	Key       string `json:"key,omitempty" doc:"its key, with U+FFFD for bytes that are not UTF-8"`
	Failures  uint32 `json:"failures,omitempty" doc:"a queue: how many of its deliveries have failed"`
	LastError string `json:"last_error,omitempty" doc:"a queue: what the worker said after the last of them"`

	text string
}

func unfinishedOf(r *adminv1.UnfinishedRecord) *unfinishedJSON {
	if r == nil {
		return nil
	}
	return &unfinishedJSON{
		Offset:    r.Offset,
		Subject:   r.Subject,
		Key:       string(r.Key),
		Failures:  r.Failures,
		LastError: r.LastError,
		text:      diagnose.DescribeRecord(r),
	}
}

func lagOf(l *adminv1.Lag, now time.Time) lagJSON {
	out := lagJSON{Records: l.GetRecords(), AtMost: l.GetAtMost(), Bytes: l.GetBytes()}
	out.aged = l.GetOldest() != nil
	if out.aged {
		out.Age = max(0, now.Sub(l.Oldest.AsTime()).Truncate(time.Millisecond).Seconds())
	}
	return out
}

// text returns the lag as three cells.
func (l *lagJSON) text() []string {
	if l.Records == 0 {
		return []string{"0", "-", "-"}
	}
	records := prose.Count(l.Records)
	if l.AtMost {
		records = "at most " + records
	}
	if !l.aged {
		return []string{records, prose.Size(l.Bytes), "?"}
	}
	return []string{records, prose.Size(l.Bytes),
		prose.Duration(time.Duration(l.Age * float64(time.Second)).Truncate(time.Second))}
}

func consumerOf(c *adminv1.Consumer, now time.Time) consumerJSON {
	out := consumerJSON{
		Name:          c.Name,
		Kind:          c.Kind,
		Filters:       append([]string{}, c.Filters...),
		Members:       append([]string{}, c.Members...),
		Lag:           lagOf(c.Lag, now),
		AckWait:       c.GetQueue().GetAckWait().AsDuration().Seconds(),
		MaxDeliveries: c.GetQueue().GetMaxDeliveries(),
		DeadLetter:    c.GetQueue().GetDeadLetter(),
		Expire:        c.GetExpire().AsDuration().Seconds(),
		Unknown:       c.UnknownPartitions,
		Lost:          c.Lost,
		Failed:        c.Failed,
		DiscardFailed: c.GetQueue().GetDiscardFailed(),
		Delayed:       c.Delayed,
	}
	out.Paused = c.PausedUntil != nil
	out.PausedUntil = pauseEnd(c.PausedUntil)
	out.NoStream = diagnose.ReadsNoStream(c)
	out.keepsFailed = c.GetQueue().GetCanKeepFailed() && !out.DiscardFailed
	out.silent = diagnose.AllSilent(c)
	out.ImportNote = c.ImportNote
	for _, one := range c.SameName {
		out.SameName = append(out.SameName, namesakeJSON{
			ID:      one.Id,
			Kind:    one.Kind,
			Filters: append([]string{}, one.Filters...),
			Streams: append([]string{}, one.Streams...),
			Paused:  one.PausedUntil != nil,
		})
	}
	if c.NextDue != nil {
		out.NextDue = max(0, c.NextDue.AsTime().Sub(now).Truncate(time.Millisecond).Seconds())
	}
	for _, p := range c.PartitionStates {
		out.Partitions = append(out.Partitions, consumerPartitionJSON{
			Stream:       p.Stream,
			Partition:    p.Partition,
			Position:     p.Position,
			Above:        p.FinishedAbove,
			InFlight:     p.InFlight,
			Waiting:      p.Waiting,
			Delayed:      p.Delayed,
			Full:         p.Full,
			Lost:         p.Lost,
			Failed:       p.Failed,
			FullOfFailed: p.FullOfFailed,
			Owner:        p.Owner,
			Stalled:      p.Stalled.AsDuration().Seconds(),
			First:        p.StartOffset,
			Next:         p.HighWatermark,
			Lag:          lagOf(p.Lag, now),
			Oldest:       unfinishedOf(p.Oldest),
		})
	}
	return out
}

// completeConsumers completes the first argument of c with the names of the consumers.
func completeConsumers(cn *cli.Connection, c *cobra.Command) {
	c.ValidArgsFunction = func(c *cobra.Command, args []string, _ string) (out []string, _ cobra.ShellCompDirective) {
		if len(args) > 0 || cn.Check() != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		ctx, cancel := context.WithTimeout(c.Context(), cli.CompletePatience)
		defer cancel()
		// After an error, there is nothing to suggest.
		_ = cn.Consumers(ctx, "", func(ctx context.Context, s adminv1.ConsumerServiceClient) error {
			list, err := cli.ListConsumers(ctx, s, false)
			for _, one := range list.All {
				out = append(out, one.Name)
			}
			return err
		})
		return out, cobra.ShellCompDirectiveNoFileComp
	}
}
