package examine

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/inspect"
	"github.com/tidewire/tidewire/internal/record/recordjson"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

const dumpLong = logLong + `

dump prints the entries, their batches and their records. It reports a corrupt range
where it occurs, and continues after it. With --json, each line is one object:
{"log": …}, {"entry": …}, {"batch": …}, {"record": …}, {"damage": …}.` + logExitCodes

func logDumpCommand(a *cli.App) *cobra.Command {
	d := &dump{app: a}
	c := &cobra.Command{
		Use:   "dump DIR",
		Short: "Print entries, batches and records",
		Long:  dumpLong,
		Example: `  tidewire log dump ./tidewire-data/partitions/1 --limit 10
  tidewire log dump ./tidewire-data/partitions/1 --from 4711 --limit 1
  tidewire log dump ./tidewire-data/catalog
  tidewire log dump ./tidewire-data --json | jq -c 'select(.record)'`,
		Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			d.seek = c.Flags().Changed("from")
			return d.run(args[0])
		},
	}
	f := c.Flags()
	f.Uint64Var(&d.from, "from", 0, "begin with the record at `OFFSET`; it is an error if no log has this record")
	f.Uint64Var(&d.limit, "limit", 0, "print at most `N` records and entries without records from each log")
	f.BoolVar(&d.full, "full", false, "print complete values, not only their first 80 bytes")
	a.ProgressFlags(c)
	d.view = a.View(c, dumpItem{}, cli.FormatText, cli.FormatJSON)
	return c
}

// dump has the flags and the state of `log dump`.
type dump struct {
	app   *cli.App
	from  uint64
	seek  bool // from was given
	limit uint64
	full  bool
	view  *cli.View

	out     *cli.Output
	catalog bool   // the current log is the catalog's
	printed uint64 // in the current log: records, and entries without records
	damaged bool
	found   bool     // a log holds the offset that was given
	held    []string // the offsets that each log has, for the error if none has the given one
}

var errEnough = errors.New("limit reached")

func (d *dump) run(dir string) error {
	set, err := inspect.Open(dir)
	if err != nil {
		return err
	}
	defer set.Close()
	d.out = cli.NewOutput(d.app.Out)
	read := set.Progress(1)
	if d.app.Width == 0 { // a terminal shows what is printed, which is progress enough
		bar := readProgress(d.app, read, "read")
		defer bar.Stop()
	}
	err = set.Each(func(dir string, l *storage.Log, err error) error {
		defer read.Past(dir)
		d.printed = 0
		name := set.Name(dir)
		head := &dumpLog{Name: name}
		if o := set.Owner(dir); o != nil {
			head.Stream = o.Stream
			head.Number = &o.Partition
			name += " " + o.String()
		} else if set.Stray(dir) {
			name += " (a stray)"
		}
		if err != nil {
			d.damaged = d.damaged || !errors.Is(err, storage.ErrRemoved) && !errors.Is(err, inspect.ErrEmpty)
			head.Error = inspect.Unreadable(err)
			return d.print(dumpItem{Log: head}, "%s: %s\n", name, head.Error)
		}
		if err := d.log(head, name, l); !errors.Is(err, errEnough) {
			return err
		}
		return nil
	})
	if closeErr := d.out.Close(); err == nil && closeErr != nil {
		err = &problem.Error{ID: explain.OutputFailed, What: "writing failed", Err: closeErr}
	}
	switch {
	case err != nil:
		return err
	case set.WALError != nil:
		return &problem.Error{
			ID:   explain.DataDirDamaged,
			What: "the dump may be incomplete",
			Err:  set.WALError,
			Code: problem.ExitError,
		}
	case d.damaged:
		return problem.Silent(problem.ExitError)
	case d.seek && !d.found:
		return &problem.Error{
			ID:   explain.OffsetBeyond,
			What: fmt.Sprintf("no record there has the offset %d", d.from),
			Err:  errors.New("what is there: " + strings.Join(d.held, "; ")),
			Todo: "give --from an offset that is kept, or leave it out",
		}
	}
	return nil
}

// dumpItem is one line of JSON.
type dumpItem struct {
	Log    *dumpLog        `json:"log,omitempty" doc:"a log; the lines after it describe its content"`
	Entry  *dumpEntry      `json:"entry,omitempty" doc:"a Raft entry of the log"`
	Batch  *dumpBatch      `json:"batch,omitempty" doc:"a batch of the entry"`
	Record *dumpRecord     `json:"record,omitempty" doc:"a record of the batch"`
	Damage *inspect.Damage `json:"damage,omitempty" doc:"a range that cannot be read"`
}

type dumpLog struct {
	Name      string  `json:"name" doc:"directory of the log"`
	Stream    string  `json:"stream,omitempty" doc:"stream that the log belongs to"`
	Number    *uint32 `json:"stream_partition,omitempty" doc:"number of the partition in its stream"`
	Error     string  `json:"error,omitempty" doc:"why the log cannot be read"`
	Cluster   string  `json:"cluster,omitempty" doc:"id of the cluster"`
	Partition uint64  `json:"partition" doc:"number of the log; 0 is the catalog"`
	First     uint64  `json:"first_offset" doc:"offset of the first record"`
	Next      uint64  `json:"next_offset" doc:"offset that the next record would get"`
	Segments  int     `json:"segments" doc:"number of segment files"`
	Bytes     int64   `json:"bytes" doc:"size of the log"`
	Clean     bool    `json:"closed_in_good_order" doc:"the node closed the log; false after a crash"`
}

type dumpEntry struct {
	Index   uint64          `json:"index" doc:"Raft index"`
	Term    uint64          `json:"term" doc:"Raft term"`
	Kind    string          `json:"kind" doc:"records, command, no-op, barrier or configuration"`
	Base    uint64          `json:"first_offset" doc:"offset of the first record"`
	Records uint32          `json:"records" doc:"number of records"`
	Time    string          `json:"time,omitempty" doc:"time of the entry, from the leader's clock"`
	Bytes   int             `json:"bytes" doc:"size of the entry"`
	Command json.RawMessage `json:"command,omitempty" doc:"command of the catalog"`
}

type dumpBatch struct {
	Offset     uint64 `json:"first_offset" doc:"offset of the first record"`
	Records    uint32 `json:"records" doc:"number of records"`
	Bytes      int    `json:"bytes" doc:"size of the batch"`
	Compressed bool   `json:"compressed" doc:"the batch is compressed with zstd"`
	Producer   uint64 `json:"producer" doc:"id of the producer; with 0, the node does not detect duplicates"`
	Epoch      uint16 `json:"producer_epoch" doc:"epoch of the producer"`
	Sequence   uint64 `json:"sequence" doc:"sequence number of the first record"`
}

type dumpRecord struct {
	Offset   uint64       `json:"offset" doc:"offset of the record"`
	Time     string       `json:"time" doc:"time of the record"`
	Subject  string       `json:"subject" doc:"subject that the record was published to"`
	Key      *dumpBytes   `json:"key,omitempty" doc:"key of the record; base64 if it is not UTF-8"`
	Headers  []dumpHeader `json:"headers,omitempty" doc:"headers of the record"`
	Value    dumpBytes    `json:"value" doc:"value of the record, in the form that encoding names"`
	Encoding string       `json:"encoding" doc:"utf8 or base64"`
}

type dumpHeader struct {
	Name  string    `json:"name" doc:"name of the header; several headers may have the same name"`
	Value dumpBytes `json:"value" doc:"value of the header; base64 if it is not UTF-8"`
}

// dumpBytes is a JSON string: the text itself if it is UTF-8, otherwise base64.
type dumpBytes []byte

func (b dumpBytes) MarshalJSON() ([]byte, error) {
	if utf8.Valid(b) {
		return recordjson.AppendString(nil, b), nil
	}
	return recordjson.AppendBase64(nil, b), nil
}

// print writes one item, as JSON or as the text.
func (d *dump) print(item dumpItem, format string, args ...any) error {
	return d.out.Append(func(dst []byte) []byte {
		if !d.view.Is(cli.FormatJSON) {
			return fmt.Appendf(dst, format, args...)
		}
		b, err := json.Marshal(item)
		if err != nil {
			panic(fmt.Sprintf("tidewire: dump item does not encode: %v", err))
		}
		return append(append(dst, b...), '\n')
	})
}

// log prints the header of one log, and then its entries.
func (d *dump) log(head *dumpLog, name string, l *storage.Log) error {
	b := l.Bounds()
	found := l.Recovered()
	cluster, partition := l.Identity()
	d.catalog = inspect.IsCatalog(l)
	head.Cluster = fmt.Sprintf("%x", cluster)
	head.Partition = partition
	head.First = uint64(b.Start)
	head.Next = uint64(b.End)
	head.Segments = b.Segments
	head.Bytes = b.Bytes
	head.Clean = found.Clean
	err := d.print(dumpItem{Log: head}, "%s: cluster %x, log %d, entries [%d, %d), %s, %s, %s\n",
		name, cluster, partition, b.First, b.Last+1,
		cli.OffsetsText(b.Start, b.End), prose.Plural(b.Segments, "segment"), prose.Size(b.Bytes))
	if err != nil {
		return err
	}
	index := b.First
	if d.seek {
		if !d.catalog && b.Start < b.End {
			d.held = append(d.held, fmt.Sprintf("%s %s", head.Name, cli.OffsetsText(b.Start, b.End)))
		} else if !d.catalog {
			d.held = append(d.held, head.Name+" no records")
		}
		d.found = d.found || !d.catalog && b.Start <= storage.Offset(d.from) && storage.Offset(d.from) < b.End
		index, err = d.find(l, storage.Offset(d.from))
		if err != nil {
			return err
		}
		index = max(index, b.First)
	}
	if err := d.printSettled(l, max(b.Start, storage.Offset(d.from)), b.Settled); err != nil {
		return err
	}
	for index <= b.Last {
		e, err := l.Entry(index)
		if c, ok := errors.AsType[*storage.CorruptError](err); ok && c.EndIndex > index {
			if err := d.damage(c); err != nil {
				return err
			}
			index = c.EndIndex
			continue
		}
		if err != nil {
			return &problem.Error{
				ID:   explain.LookingStopped,
				What: fmt.Sprintf("entry %d of %s cannot be read", index, head.Name),
				Err:  err,
			}
		}
		if err := d.entry(&e); err != nil {
			return err
		}
		index++
	}
	return nil
}

// printSettled prints the records that can only be read by offset.
func (d *dump) printSettled(l *storage.Log, from, end storage.Offset) error {
	reader := l.Reader(from)
	defer reader.Close()
	for reader.Position() < end {
		entries, err := reader.Next(end, 1<<20)
		if c, ok := errors.AsType[*storage.CorruptError](err); ok && c.End > reader.Position() {
			if err := d.damage(c); err != nil {
				return err
			}
			reader.Seek(c.End)
			continue
		}
		if err != nil {
			return &problem.Error{
				ID:   explain.LookingStopped,
				What: fmt.Sprintf("the records from offset %d cannot be read", reader.Position()),
				Err:  err,
			}
		}
		for i := range entries {
			if err := d.entry(&entries[i]); err != nil {
				return err
			}
		}
	}
	return nil
}

// find returns the index of the entry that has offset o. If the log lacks that offset, it returns an index beyond its
// end, so that no entry is printed.
func (d *dump) find(l *storage.Log, o storage.Offset) (storage.Index, error) {
	i, err := l.FindOffset(o)
	if c, ok := errors.AsType[*storage.CorruptError](err); ok {
		return c.FirstIndex, nil
	}
	if errors.Is(err, storage.ErrOutOfRange) {
		return math.MaxUint64, nil
	}
	return i, err
}

func (d *dump) damage(c *storage.CorruptError) error {
	d.damaged = true
	return d.print(dumpItem{Damage: new(inspect.DamageOf(c))},
		"CORRUPT: entries [%d, %d), %s: %s (%s, byte %d)\n",
		c.FirstIndex, c.EndIndex, cli.OffsetsText(c.Start, c.End), c.Reason, c.Path, c.Position)
}

// count counts one printed item, and returns errEnough when --limit is reached.
func (d *dump) count() error {
	d.printed++
	if d.printed == d.limit {
		return errEnough
	}
	return nil
}

func (d *dump) entry(e *storage.Entry) error {
	item := &dumpEntry{
		Index:   uint64(e.Index),
		Term:    uint64(e.Term),
		Kind:    inspect.EntryKind(e, d.catalog),
		Base:    uint64(e.Base),
		Records: e.Records,
		Time:    unixMilli(e.Time),
		Bytes:   len(e.Payload),
	}
	text := ""
	if e.Records > 0 && !d.catalog {
		if _, err := raft.Descriptors(*e); err == nil && raft.BatchCount(*e) == 0 { // it only leaves offsets free
			item.Records = 0
		}
		text = fmt.Sprintf(", %s, %s", prose.Plural(item.Records, "record"),
			cli.OffsetsText(e.Base, e.Base+storage.Offset(e.Records)))
	} else if json.Valid(e.Payload) {
		item.Command = e.Payload
		text = " " + string(e.Payload)
	}
	if item.Time != "" {
		text += ", " + item.Time
	}
	if err := d.print(dumpItem{Entry: item}, "entry %d, term %d: %s%s\n", e.Index, e.Term, item.Kind, text); err != nil {
		return err
	}
	if item.Records == 0 || d.catalog {
		return d.count()
	}
	err := inspect.EachBatch(e, d.batch)
	if err == nil || errors.Is(err, errEnough) || d.out.Failed() != nil {
		return err
	}
	d.damaged = true
	return d.print(dumpItem{Damage: &inspect.Damage{
		Start:  uint64(e.Base),
		End:    uint64(e.Base) + uint64(e.Records),
		Reason: err.Error(),
	}},
		"CORRUPT: %s: %v\n", cli.OffsetsText(e.Base, e.Base+storage.Offset(e.Records)), err)
}

func (d *dump) batch(desc raft.Descriptor, b *wire.Batch, raw []byte) error {
	if uint64(desc.Offset)+uint64(desc.Count) <= d.from {
		return nil
	}
	item := &dumpBatch{
		Offset:     uint64(desc.Offset),
		Records:    b.Count,
		Bytes:      len(b.Bytes),
		Compressed: b.Compressed(),
		Producer:   desc.Producer,
		Epoch:      desc.Epoch,
		Sequence:   b.Sequence,
	}
	text := ""
	if b.Compressed() {
		text = ", zstd"
	}
	if desc.Producer != 0 {
		text += fmt.Sprintf(", producer %d epoch %d sequence %d", desc.Producer, desc.Epoch, b.Sequence)
	}
	err := d.print(dumpItem{Batch: item}, "  batch: %s, %s, %s%s\n",
		prose.Plural(b.Count, "record"), cli.OffsetsText(desc.Offset, desc.Offset+storage.Offset(b.Span)),
		prose.Size(len(b.Bytes)), text)
	if err != nil {
		return err
	}
	var r wire.Record
	for it := b.Iterate(raw); it.Next(&r); {
		offset := uint64(desc.Offset) + uint64(r.OffsetDelta)
		if offset < d.from {
			continue
		}
		if err := d.record(offset, &r); err != nil {
			return err
		}
	}
	return nil
}

func (d *dump) record(offset uint64, r *wire.Record) error {
	item := &dumpRecord{
		Offset:   offset,
		Time:     unixMilli(r.Time),
		Subject:  string(r.Subject),
		Value:    r.Value,
		Encoding: "utf8",
	}
	if !utf8.Valid(r.Value) {
		item.Encoding = "base64"
	}
	text := ""
	if len(r.Key) > 0 {
		item.Key = (*dumpBytes)(&r.Key)
		text = " key=" + cli.Quoted(r.Key, d.full)
	}
	for h := range r.Headers {
		item.Headers = append(item.Headers, dumpHeader{Name: string(h.Name), Value: h.Value})
		text += " " + string(h.Name) + "=" + cli.Quoted(h.Value, d.full)
	}
	if err := d.print(dumpItem{Record: item}, "    %d  %s  %s%s  %s\n",
		offset, item.Time, item.Subject, text, cli.Quoted(r.Value, d.full)); err != nil {
		return err
	}
	return d.count()
}

func unixMilli(ms int64) string {
	if ms == 0 {
		return ""
	}
	return time.UnixMilli(wire.ClampTime(ms)).UTC().Format(cli.TimeLayout)
}
