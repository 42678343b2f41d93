package streams

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/streamops"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/proto/wire"
)

func streamCreateCommand(a *cli.App) *cobra.Command {
	var cfg client.StreamConfig
	var settings settingFlags
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "create NAME",
		Short: "Create a stream",
		Long: `Create a stream that captures the subjects NAME and NAME.>, or those given with --subject.
If the stream exists and has the same configuration, the command succeeds. It never changes
an existing stream: use tidewire stream edit for that. It always compares the subjects, the
partitions, retention and compaction, and other settings only if you give their flags.

--replicas nodes store each partition. A majority of them (2 of 3, 1 of 1) must be up to
publish, and must fsync a record before the node acknowledges it.

Without limits, a stream keeps everything. Retention deletes entire segments, the oldest
first. It deletes a segment if every record in it is older than --max-age, or if the
partition still keeps at least its newest --max-bytes or --max-records without it.

With --keep-latest, the stream is compacted: it keeps only the newest records of each key, for
example the current state of each user. The key of a record without a key is its subject.
--max-bytes and --max-records never delete these records, so the stream can exceed them.

With --tier-after or --tier-bytes, old records move to tiered storage: the object storage that
the node setting tiering.store names. Clients read them as before, and the limits count them.`,
		Example: `  tidewire stream create orders
  tidewire stream create shop --subject 'orders.>' --subject 'returns.>' --partitions 4
  tidewire stream create logs --max-age 7d --max-bytes 10GiB
  tidewire stream create users --keep-latest 1
  tidewire stream create scratch --replicas 1   # on one node: lost if its disk is lost`,
		Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			value := func(key string) uint64 { return settings.of(key).value }
			cfg.Partitions = int(value("partitions"))
			cfg.Replicas = int(value("replicas"))
			cfg.KeepLatest = int(value("keep_latest"))
			cfg.MaxAge = time.Duration(value("max_age"))
			cfg.MaxBytes = value("max_bytes")
			cfg.MaxRecords = value("max_records")
			if c.Flags().Changed("partitions") && cfg.Partitions < 1 {
				return cli.Usage(c, fmt.Errorf("--partitions %d is below 1", cfg.Partitions))
			}
			if c.Flags().Changed("replicas") && (cfg.Replicas < 1 || cfg.Replicas > 255) {
				return cli.Usage(c, fmt.Errorf("--replicas %d is not 1 to 255", cfg.Replicas))
			}
			if c.Flags().Changed("keep-latest") && (cfg.KeepLatest < 1 || cfg.KeepLatest > wire.MaxKeepLatest) {
				return cli.Usage(c, fmt.Errorf("--keep-latest %d is not 1 to %d", cfg.KeepLatest, wire.MaxKeepLatest))
			}
			if cfg.KeepLatest > 0 && (value("tier_after") > 0 || value("tier_bytes") > 0) {
				return cli.Usage(c, errors.New(
					"--keep-latest excludes --tier-after and --tier-bytes: the newest records of each key have to stay on the nodes"))
			}
			if err := cmp.Or(creds.NoTokenInStream(args[0], cfg.Subjects), wire.ValidStreamName(args[0])); err != nil {
				return cli.Usage(c, err)
			}
			for _, f := range cfg.Subjects {
				if err := wire.ValidFilter(f); err != nil {
					return cli.Usage(c, err)
				}
				a.WarnOfComma(f, "repeat --subject")
			}
			cfg.Name = args[0]
			return cn.Call(c.Context(), func(ctx context.Context, cl *client.Client) error {
				j, st, existed, err := streamops.Create(ctx, cn, cl, &cfg, settings.remaining(), "stream")
				if err != nil {
					return err
				}
				return v.Print(j, func() {
					there := map[bool]string{true: "already exists: it "}[existed]
					fmt.Fprintf(a.Out, "stream %s %scaptures %s in %s and keeps %s\n",
						st.Name, there, strings.Join(st.Subjects, " and "),
						spreadOver(&st), streamops.RetentionText(&st, j.KeepLatest, j.KeepsWhenFull)+settingsText(&j))
				})
			})
		},
	}
	cn = a.Connection(c)
	f := c.Flags()
	f.StringArrayVar(&cfg.Subjects, "subject", nil,
		"`FILTER` of subjects that the stream captures; repeatable (default NAME and NAME.>)")
	settings = addSettingFlags(c, true /* create */)
	v = a.View(c, streamops.StreamJSON{})
	return c
}

// remaining returns the given settings that the native protocol cannot set.
func (all settingFlags) remaining() streamops.Settings {
	more := streamops.Settings{}
	for _, f := range all {
		if f.given && !f.Native {
			more[f.Setting] = f.value
		}
	}
	return more
}

// spreadOver says how many partitions a stream has, and on how many nodes.
func spreadOver(st *client.Stream) string {
	s := prose.Plural(len(st.Partitions), "partition")
	if st.Replicas > 1 {
		s += fmt.Sprintf(" on %d nodes", st.Replicas)
		if len(st.Partitions) > 1 {
			s += " each"
		}
	}
	return s
}
