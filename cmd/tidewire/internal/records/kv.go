package records

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/streamops"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog/streamsettings"
	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/proto/wire"
)

const kvLong = `A KV bucket has the current value of each key, on as many nodes as a stream. It is a
stream that keeps the newest records of each key, and every change is a record. So sub and
consumers can read the changes too.

Applications use a bucket with Client.KV.`

// KVCommand returns `tidewire kv`.
func KVCommand(a *cli.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "kv",
		Short: "Store and read values by key",
		Long:  kvLong,
		Example: "  tidewire kv create users\n" +
			"  tidewire kv put users 4711 Ada\n" +
			"  tidewire kv get users 4711\n" +
			"  tidewire kv watch users",
	}
	c.AddCommand(kvCreateCommand(a), kvGetCommand(a), kvPutCommand(a), kvRmCommand(a), kvLsCommand(a),
		kvHistoryCommand(a), kvWatchCommand(a))
	return c
}

// kvJSON is one value of a key as --json prints it.
type kvJSON struct {
	Key       string    `json:"key" doc:"the key"`
	KeyBase64 string    `json:"key_base64,omitempty" doc:"the key, if it is not UTF-8; key is then empty"`
	Revision  uint64    `json:"revision" doc:"grows with each change of the key; it is the offset of the record, unless a Kafka client chose its partition"`
	Time      time.Time `json:"time" doc:"when the value was stored"`
	Deleted   bool      `json:"deleted,omitempty" doc:"the key was deleted, and has no value"`
	Value     string    `json:"value" doc:"the value, as encoding says"`
	Encoding  string    `json:"encoding" doc:"utf8: value is as it was stored; base64: it is not UTF-8"`
}

func kvOf(e *client.KVEntry) kvJSON {
	out := kvJSON{
		Key:      e.Key,
		Revision: e.Revision,
		Time:     e.Time.UTC(),
		Deleted:  e.Deleted,
		Value:    string(e.Value),
		Encoding: "utf8",
	}
	if !utf8.ValidString(e.Key) {
		out.Key = ""
		out.KeyBase64 = base64.StdEncoding.EncodeToString([]byte(e.Key))
	}
	if !utf8.Valid(e.Value) {
		out.Value = base64.StdEncoding.EncodeToString(e.Value)
		out.Encoding = "base64"
	}
	return out
}

// valueText returns the value for a line of text.
func valueText(e *client.KVEntry) string {
	if e.Deleted {
		return "(deleted)"
	}
	return string(e.Value)
}

// kvProblem explains an error of a request about a KV bucket. args are the bucket and maybe a key.
func kvProblem(cn *cli.Connection, what string, args []string, err error) error {
	if err == nil {
		return nil
	}
	bucket := args[0]
	p := &problem.Error{ID: explain.KVRequest, What: what, Err: cn.Blamed(err)}
	switch {
	case errors.Is(err, client.ErrUnknownKey):
		p.ID = explain.UnknownKey
		p.What = "key " + args[1] + " has no value"
		p.Err = nil
		p.Todo = "`tidewire kv ls " + prose.QuoteArg(bucket) + "` lists the keys"
	case errors.Is(err, client.ErrKeyChanged):
		p.ID = explain.KeyChanged
		p.Err = errors.New(prose.Unprefixed(err, client.ErrKeyChanged.Error()))
	case errors.Is(err, client.ErrUnknownStream):
		p.Todo = "create the KV bucket with `tidewire kv create " + prose.QuoteArg(bucket) + "`"
	case errors.Is(err, client.ErrUnsupported):
		p.Todo = "create another KV bucket with `tidewire kv create NAME`"
	}
	return p
}

func kvCreateCommand(a *cli.App) *cobra.Command {
	cfg := client.StreamConfig{}
	var maxRecordBytes cli.ByteCount
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "create NAME",
		Short: "Create a KV bucket",
		Long: `Create a KV bucket: a stream that keeps only the newest values of each key. For more
settings, use tidewire stream create with --keep-latest. To delete a bucket, use tidewire
stream rm. If the bucket exists and has the same settings, the command succeeds.`,
		Example: "  tidewire kv create users\n  tidewire kv create prices --history 10 --partitions 4",
		Args:    cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			if err := cmp.Or(creds.NoTokenInStream(args[0], nil), wire.ValidStreamName(args[0])); err != nil {
				return cli.Usage(c, err)
			}
			if cfg.KeepLatest < 1 || cfg.KeepLatest > wire.MaxKeepLatest {
				return cli.Usage(c, fmt.Errorf("--history %d is not 1 to %d", cfg.KeepLatest, wire.MaxKeepLatest))
			}
			if cfg.Partitions < 1 {
				return cli.Usage(c, fmt.Errorf("--partitions %d is below 1", cfg.Partitions))
			}
			if maxRecordBytes > wire.MaxRecord {
				return cli.Usage(c, fmt.Errorf("--max-record-bytes %d is above 16MiB", maxRecordBytes))
			}
			var extraSettings streamops.Settings
			if c.Flags().Changed("max-record-bytes") {
				extraSettings = streamops.Settings{streamsettings.Of("max_record_bytes"): uint64(maxRecordBytes)}
			}
			cfg.Name = args[0]
			return cn.Call(c.Context(), func(ctx context.Context, cl *client.Client) error {
				j, st, existed, err := streamops.Create(ctx, cn, cl, &cfg, extraSettings, "KV bucket")
				if err != nil {
					return err
				}
				return v.Print(j, func() {
					existedText := ""
					if existed {
						existedText = "already exists: it "
					}
					fmt.Fprintf(a.Out, "KV bucket %s %skeeps the newest %s of each key\n",
						st.Name, existedText, prose.Plural(cfg.KeepLatest, "value"))
				})
			})
		},
	}
	cn = a.Connection(c)
	c.Flags().IntVar(&cfg.KeepLatest, "history", 1, "keep the newest `N` values of each key, at most 64")
	c.Flags().IntVar(&cfg.Partitions, "partitions", 1, "number of partitions, for buckets with many changes")
	c.Flags().Var(&maxRecordBytes, "max-record-bytes",
		"the largest size of a key with its value, at most 16MiB (default 1MiB)")
	v = a.View(c, streamops.StreamJSON{})
	return c
}

func kvGetCommand(a *cli.App) *cobra.Command {
	var raw bool
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "get NAME KEY",
		Short: "Print the value of a key",
		Long:  "Print the value of a key, and a newline. If the key has no value, the exit code is 1.",
		Example: "  tidewire kv get users 4711\n" +
			"  tidewire kv get users 4711 --json | jq .revision\n" +
			"  tidewire kv get pictures cat --raw > cat.png",
		Args: cobra.ExactArgs(2),
		RunE: func(c *cobra.Command, args []string) error {
			bucket, key := args[0], args[1]
			return cn.Call(c.Context(), func(ctx context.Context, cl *client.Client) error {
				e, err := cl.KV(bucket).Get(ctx, key)
				if err != nil {
					return kvProblem(cn, "key "+key+" cannot be read", args, err)
				}
				return v.Print(kvOf(&e), func() {
					a.ExactIfPiped()
					_, _ = a.Out.Write(e.Value) // a.Out keeps a write error, which is reported when the command ends
					if !raw {
						fmt.Fprintln(a.Out)
					}
				})
			})
		},
	}
	cn = a.Connection(c)
	c.Flags().BoolVar(&raw, "raw", false, "print only the bytes of the value, without a newline")
	cn.CompleteStreams(c)
	v = a.View(c, kvJSON{})
	return c
}

// storedJSON is the result of kv put, as --json prints it.
type storedJSON struct {
	Key      string `json:"key" doc:"the key"`
	Revision uint64 `json:"revision" doc:"the revision of the new value"`
}

func kvPutCommand(a *cli.App) *cobra.Command {
	var create bool
	var revision uint64
	var ttl cli.Age
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "put NAME KEY VALUE | -",
		Short: "Store the value of a key",
		Long: `Store the value of a key, and print its revision. With - the value is all of standard input.

--create and --revision store the value only if nobody else has changed the key. Otherwise
the exit code is 1, and nothing is stored.`,
		Example: `  tidewire kv put users 4711 Ada
  tidewire kv put users 4711 - < ada.json
  tidewire kv put users 4711 Ada --create
  tidewire kv put users 4711 Grace --revision 17`,
		Args: cobra.ExactArgs(3),
		RunE: func(c *cobra.Command, args []string) error {
			bucket, key := args[0], args[1]
			conditional := c.Flags().Changed("revision")
			if create && conditional {
				return cli.Usage(c, errors.New("--create and --revision exclude each other"))
			}
			value := []byte(args[2])
			failed := fmt.Sprintf("key %s was not changed", key)
			if args[2] == "-" {
				var err error
				value, err = io.ReadAll(io.LimitReader(a.In, wire.MaxRecord+1))
				if err != nil {
					return &problem.Error{ID: explain.InputFailed, What: failed, Err: err}
				}
			}
			if len(value) > wire.MaxRecord {
				return &problem.Error{
					ID:   explain.Wire(uint16(wire.CodeTooLarge)),
					What: failed,
					Err:  fmt.Errorf("the value is %w", errTooLong),
					Todo: splitAdvice,
				}
			}
			cn.Timeout = link.AllowRecord(len(value), cn.Timeout)
			return cn.Call(c.Context(), func(ctx context.Context, cl *client.Client) (err error) {
				kv := cl.KV(bucket)
				out := storedJSON{Key: key}
				var options []client.PutOption
				if ttl > 0 {
					options = append(options, client.TTL(time.Duration(ttl)))
				}
				switch {
				case create:
					out.Revision, err = kv.Create(ctx, key, value, options...)
				case conditional:
					out.Revision, err = kv.Update(ctx, key, value, revision, options...)
				default:
					out.Revision, err = kv.Put(ctx, key, value, options...)
				}
				if errors.Is(err, client.ErrUnknownOutcome) {
					failed = fmt.Sprintf("key %s may or may not have the new value", key)
				}
				if err != nil {
					return kvProblem(cn, failed, args, err)
				}
				return v.Print(out, func() { fmt.Fprintf(a.Out, "revision %d\n", out.Revision) })
			})
		},
	}
	cn = a.Connection(c)
	cn.CompleteStreams(c)
	c.Flags().BoolVar(&create, "create", false, "only if the key has no value")
	c.Flags().Uint64Var(&revision, "revision", 0, "only if the key still has revision `N`")
	c.Flags().Var(&ttl, "ttl", "the key loses the value after that time: 90s, 36h, 7d")
	v = a.View(c, storedJSON{})
	return c
}

func kvRmCommand(a *cli.App) *cobra.Command {
	var cn *cli.Connection
	c := &cobra.Command{
		Use:     "rm NAME KEY",
		Aliases: []string{"delete"},
		Short:   "Delete the value of a key",
		Long: `Delete the value of a key. If it has none, the exit code is 1. With kv create --history, older
values stay in its history for a day.`,
		Example: "  tidewire kv rm users 4711",
		Args:    cobra.ExactArgs(2),
		RunE: func(c *cobra.Command, args []string) error {
			bucket, key := args[0], args[1]
			return cn.Call(c.Context(), func(ctx context.Context, cl *client.Client) error {
				kv := cl.KV(bucket)
				_, err := kv.Get(ctx, key)
				if err == nil {
					err = kv.Delete(ctx, key)
				}
				failed := "key " + key + " was not deleted"
				if errors.Is(err, client.ErrUnknownOutcome) {
					failed += cli.Unsure
				}
				return kvProblem(cn, failed, args, err)
			})
		},
	}
	cn = a.Connection(c)
	cn.CompleteStreams(c)
	return c
}

// keyJSON is a key as kv ls --json prints it.
type keyJSON struct {
	Key       string `json:"key" doc:"the key"`
	KeyBase64 string `json:"key_base64,omitempty" doc:"the key, if it is not UTF-8; key is then empty"`
}

func kvLsCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:     "ls NAME",
		Aliases: []string{"keys", "list"},
		Short:   "List the keys that have a value",
		Long:    "List the keys that have a value, one on each line. The command reads the whole bucket.",
		Example: "  tidewire kv ls users\n  tidewire kv ls users | wc -l",
		Args:    cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			ctx, stop := cli.Interruptible(c.Context())
			defer stop()
			cl, err := cn.Connect(ctx)
			if err != nil {
				return err
			}
			defer cl.Close()
			keys, err := cl.KV(args[0]).Keys(ctx) // this may take longer than --timeout
			if ctx.Err() != nil {
				return problem.Silent(problem.ExitInterrupted)
			}
			if err != nil {
				return kvProblem(cn, "the keys of "+args[0]+" cannot be read", args, err)
			}
			out := make([]keyJSON, len(keys))
			for i, key := range keys {
				e := kvOf(&client.KVEntry{Key: key})
				out[i] = keyJSON{Key: e.Key, KeyBase64: e.KeyBase64}
			}
			return v.Print(out, func() {
				a.ExactIfPiped()
				for _, key := range keys {
					fmt.Fprintln(a.Out, key)
				}
			})
		},
	}
	cn = a.ReadingConnection(c)
	cn.CompleteStreams(c)
	v = a.View(c, []keyJSON{})
	return c
}

func kvHistoryCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:     "history NAME KEY",
		Short:   "Print the newest values of a key",
		Long:    "Print the newest values of a key, the oldest first. kv create --history says how many are kept.",
		Example: "  tidewire kv history users 4711",
		Args:    cobra.ExactArgs(2),
		RunE: func(c *cobra.Command, args []string) error {
			bucket, key := args[0], args[1]
			return cn.Call(c.Context(), func(ctx context.Context, cl *client.Client) error {
				all, err := cl.KV(bucket).History(ctx, key)
				if err == nil && len(all) == 0 {
					err = client.ErrUnknownKey
				}
				if err != nil {
					return kvProblem(cn, "key "+key+" cannot be read", args, err)
				}
				out := []kvJSON{}
				rows := [][]string{{"REVISION", "TIME", "VALUE"}}
				for i := range all {
					out = append(out, kvOf(&all[i]))
					rows = append(rows, []string{fmt.Sprint(all[i].Revision), all[i].Time.UTC().Format(cli.TimeLayout),
						valueText(&all[i])})
				}
				return v.Print(out, func() { a.Headed(rows) })
			})
		},
	}
	cn = a.Connection(c)
	cn.CompleteStreams(c)
	v = a.View(c, []kvJSON{})
	return c
}

func kvWatchCommand(a *cli.App) *cobra.Command {
	var count uint64
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "watch NAME [KEY]...",
		Short: "Print the values of all keys, and then each change",
		Long: `Print the current value of each key, and then each change, until Ctrl-C or --count. With keys,
print only these.`,
		Example: "  tidewire kv watch users\n  tidewire kv watch users 4711\n  tidewire kv watch users --json | jq .key",
		Args:    cobra.MinimumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			if c.Flags().Changed("count") && count == 0 {
				return cli.Usage(c, errors.New("--count 0 would print nothing"))
			}
			ctx, stop := cli.Interruptible(c.Context())
			defer stop()
			cl, err := cn.Connect(ctx)
			if err != nil {
				return err
			}
			defer cl.Close()
			a.ExactIfPiped()
			encoder := json.NewEncoder(a.Out)
			encoder.SetEscapeHTML(false)
			stopWatching := cn.WatchLeaders(cl.Unreachable)
			defer stopWatching()
			printed := uint64(0)
			for e, err := range cl.KV(args[0]).Watch(ctx, args[1:]...) {
				if ctx.Err() != nil {
					break
				}
				if err != nil {
					return kvProblem(cn, "watching "+args[0]+" stopped", args, err)
				}
				switch {
				case v.Is(cli.FormatJSON):
					err = encoder.Encode(kvOf(&e))
				case v.Wide():
					_, err = fmt.Fprintf(a.Out, "%s  %d  %s  %s\n",
						e.Time.UTC().Format(cli.TimeLayout), e.Revision, e.Key, valueText(&e))
				default:
					_, err = fmt.Fprintf(a.Out, "%s  %s\n", e.Key, valueText(&e))
				}
				if err != nil {
					return nil // a.Out keeps the write error, which is reported when the command ends
				}
				printed++
				if printed == count { // without --count, count is 0
					return nil
				}
			}
			if count > 0 { // interrupted before --count was reached
				return problem.Silent(problem.ExitInterrupted)
			}
			return nil
		},
	}
	cn = a.ReadingConnection(c)
	cn.CompleteStreams(c)
	c.Flags().Uint64Var(&count, "count", 0, "end after `N` lines")
	v = a.View(c, kvJSON{}, cli.FormatText, cli.FormatWide, cli.FormatJSON)
	return c
}
