package streams

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/streamops"
	"github.com/tidewire/tidewire/internal/catalog/impact"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

func streamEditCommand(a *cli.App) *cobra.Command {
	var settings settingFlags
	var subjects, removed []string
	var spread spread
	var yes cli.Answer
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "edit NAME",
		Short: "Change a stream: limits, subjects, replicas, partitions",
		Long: `Change the limits, subjects, replicas and partitions of a stream. Only the given flags change
anything. 0 or none restores the default: 1MiB for --max-record-bytes, 2m for --id-window, and
otherwise no limit. If someone else changes the stream at the same time, the command fails and
changes nothing.

A lower limit permanently deletes the records beyond it. Before that, the command
estimates how many records would be deleted, and asks.

With --keep-latest, a stream becomes compacted, which cannot be undone. The nodes first read
all records, because each needs a key. For a large stream, raise --timeout.

With --remove-subject, the stream takes no more records of that filter, and another stream
can capture it. The records that are stored stay, and so do the permissions that they need.

With --seal, the stream takes no more records, and its subjects and limits cannot change any
more. This cannot be undone. Retention deletes nothing, but the stream can be deleted.

With --replicas, the cluster copies or removes replicas while clients publish and read. The
command waits for it. Ctrl-C ends the command, but not the change.

With --partitions, the stream gets more partitions; it can never have fewer again. Records
that are stored stay where they are. But a key can belong to another partition from then on:
its old and new records are then in two partitions, and a reader can get the new ones first.
Within a partition, the order is kept. So add partitions while readers have nothing left to
read, or if the order of a key across the change does not matter. The command also names
unfinished jobs and imports, which can store a record twice after the change.

With --tier-after or --tier-bytes, old records move to tiered storage; none
for both turns that off.`,
		Example: "  tidewire stream edit orders --max-age 30d\n" +
			"  tidewire stream edit orders --max-bytes 0 --add-subject 'returns.>'\n" +
			"  tidewire stream edit orders --replicas 3\n  tidewire stream edit orders --partitions 8",
		Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			want := &adminv1.Stream{Name: args[0], Retention: new(adminv1.Retention)}
			seal := settings.of("sealed")
			seal.given = seal.value != 0 // --seal=false asks for no change
			mask := &fieldmaskpb.FieldMask{Paths: settings.applyTo(want)}
			if len(subjects)+len(removed) > 0 {
				mask.Paths = append(mask.Paths, "subjects")
			}
			if len(mask.Paths) == 0 {
				return cli.Usage(c, nothingToChange(settings))
			}
			spread.replicas = settings.of("replicas").value
			spread.partitions = settings.of("partitions").value
			if err := spread.check(c); err != nil {
				return cli.Usage(c, err)
			}
			for _, s := range subjects {
				if err := wire.ValidFilter(s); err != nil {
					return cli.Usage(c, err)
				}
				a.WarnOfComma(s, "repeat --add-subject")
			}
			var now *adminv1.Stream
			failed := "stream " + args[0] + " was not changed"
			err := cn.Admin(c.Context(), failed, func(ctx context.Context, s adminv1.StreamServiceClient) error {
				got, err := s.GetStream(ctx, &adminv1.GetStreamRequest{Name: args[0]})
				if err == nil {
					now = got.Stream
				}
				return err
			})
			if err != nil {
				return streamops.NoStream(c.Context(), cn, failed, args[0], err)
			}
			// An update replaces the entire field Tiering. So begin with its current value, and apply the flags again.
			want.Tiering = proto.CloneOf(now.Tiering)
			settings.applyTo(want)
			want.Etag = cmp.Or(a.StreamETag, now.Etag) // so the update fails if the stream has changed since
			want.Subjects = cli.Union(now.Subjects, subjects)
			want.Subjects, err = withoutSubjects(now.Name, want.Subjects, removed)
			if err != nil {
				return cli.Usage(c, err)
			}
			if err := confirmEdit(cn, c, now, want, mask, yes); err != nil {
				return err
			}
			before := now
			change := &adminv1.UpdateStreamRequest{Stream: want, UpdateMask: mask, RemoveSubjects: len(removed) > 0}
			if err := spread.confirm(c, cn, now, change, yes); err != nil {
				return err
			}
			change.RequestId = rand.Text()
			err = cn.Admin(c.Context(), failed, func(ctx context.Context, s adminv1.StreamServiceClient) error {
				got, err := s.UpdateStream(ctx, change)
				if err != nil {
					return err
				}
				now = withPartitions(ctx, s, got.Stream)
				return nil
			})
			if err == nil && spread.replicas > 0 {
				err = spread.follow(c.Context(), cn, before)
			}
			if err != nil {
				return err
			}
			j := streamops.AdminJSON(now)
			return v.Print(j, func() {
				st := streamops.FromAdmin(now)
				in := ""
				if spread.replicas+spread.partitions > 0 {
					in = " in " + spreadOver(&st)
				}
				keeps := streamops.RetentionText(&st, now.KeepLatest, now.KeepsWhenFull) +
					streamops.UntilFinished(now.RemovesFinished) +
					streamops.OfEachSubject(streamops.PerSubject(now))
				fmt.Fprintf(a.Out, "stream %s captures %s%s and keeps %s%s\n",
					st.Name, strings.Join(st.Subjects, " and "), in, keeps,
					settingsText(&j)+defaultsText(settings))
				if now.Sealed {
					fmt.Fprintln(a.Out, "it is sealed, and takes no more records")
				}
			})
		},
	}
	cn = a.Connection(c)
	f := c.Flags()
	settings = addSettingFlags(c, false /* create */)
	f.StringArrayVar(&subjects, "add-subject", nil, "`FILTER` of more subjects to capture; repeatable")
	f.StringArrayVar(&removed, "remove-subject", nil, "stop capturing this `FILTER`; its records stay; repeatable")
	f.BoolVar(&spread.noWait, "no-wait", false,
		"do not wait until the replicas are copied: the cluster continues by itself")
	a.ProgressFlags(c)
	yes.Flag(c)
	cn.CompleteStreams(c)
	v = a.View(c, streamops.StreamJSON{})
	return c
}

// confirmEdit asks before each change that cannot be undone: a seal, fewer values of each key, and lower limits.
func confirmEdit(
	cn *cli.Connection, c *cobra.Command, now, want *adminv1.Stream, mask *fieldmaskpb.FieldMask, yes cli.Answer,
) error {
	if want.Sealed && !now.Sealed {
		question := fmt.Sprintf("Seal stream %s? It will never take a record again.", now.Name)
		if err := cn.Confirm(c, now.Name, question, yes); err != nil {
			return err
		}
	}
	if impact.Thins(now, want) {
		question := fmt.Sprintf("Keep only %s of stream %s? This permanently deletes the older ones.",
			impact.NewestOfKey(want.KeepLatest), now.Name)
		if now.KeepLatest == 0 {
			question += " " + impact.Compacts
		}
		if err := cn.Confirm(c, now.Name, question, yes); err != nil {
			return err
		}
	}
	if impact.Lowers(mask, now.Retention, want.Retention) {
		if err := confirmLoss(cn, c, now, want.Retention, yes); err != nil {
			return err
		}
	}
	return nil
}

// defaultsText describes the defaults of the settings that the user has reset, because settingsText covers only
// settings that are set.
func defaultsText(settings settingFlags) string {
	reset := func(key string) bool { return settings.of(key).given && settings.of(key).value == 0 }
	defaults := new(adminv1.Stream)
	for _, f := range settings {
		if reset(f.Key) {
			f.Setting.Set(defaults, f.Unset)
		}
	}
	text := settingsText(new(streamops.AdminJSON(defaults)))
	if reset("max_publish_rate") {
		text += "; it has no rate limit of its own"
	}
	return text
}

// nothingToChange returns the error that lists the flags of stream edit, the limits first.
func nothingToChange(settings settingFlags) error {
	var limits []string
	others := []string{"add-subject", "remove-subject", "seal", "tier-after", "tier-bytes", "replicas"}
	for _, f := range settings {
		if f.Key != "partitions" && !slices.Contains(others, f.Flag()) {
			limits = append(limits, f.Flag())
		}
	}
	return fmt.Errorf("nothing to change: give --%s or --partitions", strings.Join(append(limits, others...), ", --"))
}

// confirmLoss says what the lower limits in keep delete from st, and asks for confirmation. If they delete nothing at
// present, confirmLoss asks only on a protected context, because the limits will delete later records too.
func confirmLoss(cn *cli.Connection, c *cobra.Command, st *adminv1.Stream, keep *adminv1.Retention, yes cli.Answer) error {
	gone, err := streamops.EstimateLoss(c.Context(), cn, st, keep)
	if err != nil {
		return err
	}
	if !gone.Nothing() {
		fmt.Fprint(cn.App.Err, gone.Text(st.Name))
	} else if yes == "" {
		if protected, err := cn.Protected(c.Context()); err != nil || protected == "" {
			return err
		}
	}
	return cn.Confirm(c, st.Name,
		fmt.Sprintf("Lower the limits of stream %s? This permanently deletes the records beyond them.", st.Name), yes)
}

// withoutSubjects returns the filters of a stream that stay if removed go.
func withoutSubjects(stream string, subjects, removed []string) ([]string, error) {
	for _, s := range removed {
		if !slices.Contains(subjects, s) {
			return nil, fmt.Errorf("stream %s has no filter %s to remove: it captures %s",
				stream, s, strings.Join(subjects, " and "))
		}
	}
	left := slices.DeleteFunc(slices.Clone(subjects), func(s string) bool { return slices.Contains(removed, s) })
	if len(left) == 0 {
		return nil, fmt.Errorf("stream %s would capture nothing: give it another subject with --add-subject, or use --seal",
			stream)
	}
	return left, nil
}

// withPartitions returns st with the state of its partitions, which the response to a change lacks.
func withPartitions(ctx context.Context, s adminv1.StreamServiceClient, st *adminv1.Stream) *adminv1.Stream {
	got, err := s.GetStream(ctx, &adminv1.GetStreamRequest{Id: st.Id})
	if err != nil {
		return st // the change has succeeded anyway
	}
	return got.Stream
}
