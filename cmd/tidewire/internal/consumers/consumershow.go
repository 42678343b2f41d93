package consumers

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/text/prose"
)

func consumerShowCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:     "show NAME",
		Aliases: []string{"info"},
		Short:   "Show a consumer, and its progress in each partition",
		Long: `Show a consumer, and its progress in each partition. All records below the committed offset are
processed. The lag counts the records that the consumer still has to process. It says "at most"
if the nodes have not counted all of them yet.

A consumer keeps its settings when its last stream is removed, and reads any new stream that
its filters match. If several consumers have the name, the command lists their ids.

A NATS consumer has the name STREAM.NAME.`,
		Example: "  tidewire consumer show billing\n  tidewire consumer show billing --json | jq .lag.records",
		Args:    cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			one, err := cn.Consumer(c.Context(), "cannot show consumer "+args[0], args[0])
			if err != nil {
				return err
			}
			if one.SettingsDiffer {
				fmt.Fprintln(a.Err,
					"note: the settings are those of the first partition, and others differ; `tidewire export` shows each consumer with this name")
			}
			out := consumerOf(one, time.Now())
			if out.DeadLetter != "" {
				out.DeadLetters = countLetters(c.Context(), cn, args[0])
			}
			return v.Print(out, func() { showConsumer(a, &out) })
		},
	}
	cn = a.Connection(c)
	completeConsumers(cn, c)
	v = a.View(c, consumerJSON{})
	return c
}

func showConsumer(a *cli.App, one *consumerJSON) {
	seconds := func(s float64) string { return prose.Duration(time.Duration(s * float64(time.Second))) }
	rows := [][]string{
		{"name", one.Name},
		{"kind", kindText(one.Kind)},
		{"reads", one.readsText()},
		{"members", prose.OrDash(strings.Join(one.Members, " "))},
	}
	for i := range one.SameName {
		rows = append(rows, one.SameName[i].row())
	}
	if one.ImportNote != "" {
		rows = append(rows, []string{"import note", one.ImportNote})
	}
	if one.Kind == "queue" {
		rows = append(rows, []string{"ack wait", seconds(one.AckWait)})
		most := "no limit"
		if one.MaxDeliveries > 0 {
			most = prose.Count(one.MaxDeliveries)
		}
		rows = append(rows, []string{"max deliveries", most})
		rows = append(rows, failedRows(one)...)
	}
	if one.Paused {
		rows = append(rows, []string{"paused", untilText(one.PausedUntil)})
	}
	if one.Expire > 0 {
		rows = append(rows, []string{"expires", "after " + seconds(one.Expire) + " without members"})
	}
	behind := "none"
	if l := one.Lag.text(); one.Lag.Records > 0 {
		behind = fmt.Sprintf("%s (about %s)", prose.Plural(one.Lag.Records, "record"), l[1])
		if one.Lag.aged {
			behind += fmt.Sprintf(", the oldest %s old", l[2])
		}
		if one.Lag.AtMost {
			behind = "at most " + behind
		}
	}
	if one.silent {
		behind = "not known, because no partition answers"
	} else if one.Unknown > 0 {
		behind += fmt.Sprintf("; %s not known", prose.Plural(one.Unknown, "partition"))
	}
	rows = append(rows, []string{"lag", behind})
	if one.Delayed > 0 {
		rows = append(rows,
			[]string{"delayed", diagnose.DescribeDelayed(one.Delayed, time.Duration(one.NextDue*float64(time.Second)))})
	}
	if one.Lost > 0 {
		rows = append(rows,
			[]string{"lost", "at most " + prose.Plural(one.Lost, "record") + " that retention deleted first"})
	}
	for i := range one.Partitions {
		p := &one.Partitions[i]
		if p.Oldest != nil && p.Oldest.Failures > 0 {
			rows = append(rows, []string{"fails", fmt.Sprintf("%s/%d: %s", p.Stream, p.Partition, p.Oldest.text)})
		}
		if p.FullOfFailed {
			rows = append(rows, []string{"full", fmt.Sprintf(
				"%s/%d delivers no later records until failed jobs are redriven or discarded", p.Stream, p.Partition)})
		} else if p.Full {
			rows = append(rows, []string{"full",
				fmt.Sprintf("%s/%d delivers no later records until the one at offset %d or others are acked (%s)",
					p.Stream, p.Partition, p.Position, diagnose.QueueLimits())})
		}
	}
	a.Details(rows)
	if len(one.Partitions) == 0 {
		return
	}
	table := [][]string{{"STREAM", "PARTITION", "COMMITTED", "NEXT OFFSET", "LAG", "BYTES", "AGE", "READ BY"}}
	if one.Kind == "queue" {
		table[0] = append(table[0][:7], "IN FLIGHT", "WAITING")
	}
	for i := range one.Partitions {
		p := &one.Partitions[i]
		row := append([]string{p.Stream, strconv.Itoa(int(p.Partition)), prose.Count(p.Position), prose.Count(p.Next)},
			p.Lag.text()...)
		if one.Kind == "queue" {
			row = append(row, prose.Count(p.InFlight), prose.Count(p.Waiting))
		} else {
			owner := prose.OrDash(p.Owner)
			if stalled := time.Duration(p.Stalled * float64(time.Second)); stalled > diagnose.ShortStall {
				owner += " (no commit for " + prose.Duration(stalled.Truncate(time.Second)) + ")"
			}
			row = append(row, owner)
		}
		table = append(table, row)
	}
	fmt.Fprintln(a.Out)
	a.Headed(table)
}

// failedRows says what a queue does with the jobs that fail for good, and how many there are.
func failedRows(one *consumerJSON) (rows [][]string) {
	list := "; see tidewire consumer failed " + prose.QuoteArg(one.Name)
	switch {
	case one.Failed > 0:
		rows = append(rows, []string{"failed jobs", prose.Count(one.Failed) + list})
	case one.DeadLetter != "":
	case one.keepsFailed:
		rows = append(rows, []string{"failed jobs", "none"})
	default:
		rows = append(rows, []string{"failed jobs", "are dropped"})
	}
	if one.DeadLetter == "" {
		return rows
	}
	letters := one.DeadLetter
	if count := one.DeadLetters; count != nil && count.Letters > 0 {
		letters = prose.Count(count.Letters) + " in " + letters + list
		if count.AtLeast {
			letters = "at least " + letters
		}
	}
	return append(rows, []string{"dead letters", letters})
}
