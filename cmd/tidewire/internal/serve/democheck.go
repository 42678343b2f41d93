package serve

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
)

// demoCheckCommand returns the hidden command that reads the demo's records back. It runs as a separate process, and
// knows only the text, how often it was published, and the node's address.
func demoCheckCommand(a *cli.App) *cobra.Command {
	var cn *cli.Connection
	var passes uint64
	c := &cobra.Command{
		Use:    "check TEXT",
		Short:  "Compare stream demo with a text",
		Args:   cobra.ExactArgs(1),
		Hidden: true,
		RunE: func(c *cobra.Command, args []string) error {
			cl, err := cn.Connect(c.Context(), client.WithDialer(dialOnly(cli.HostPorts(cn.Address()))))
			if err != nil {
				return err
			}
			defer cl.Close()
			return checkDemo(c.Context(), a, cn, cl, args[0], passes)
		},
	}
	cn = a.Connection(c)
	c.Flags().Uint64Var(&passes, "passes", 1, "how often the text was published")
	return c
}

// dialOnly returns a dialer for the node that is checked. The records of another node prove nothing about it.
func dialOnly(addresses []string) func(context.Context, string) (net.Conn, error) {
	return func(ctx context.Context, address string) (net.Conn, error) {
		if !slices.Contains(addresses, address) {
			return nil, errors.New("this is about another node")
		}
		return new(net.Dialer).DialContext(ctx, "tcp", address)
	}
}

// checkDemo reads the stream demo, and returns an error unless it has exactly the lines of the file text, passes times
// over.
func checkDemo(ctx context.Context, a *cli.App, cn *cli.Connection, cl *client.Client, text string, passes uint64) error {
	st, err := cl.Stream(ctx, "demo")
	if err != nil {
		return &problem.Error{ID: explain.DemoFailed, What: "cannot see stream demo", Err: err}
	}
	want := &expectation{path: text, passes: passes}
	defer want.close()
	sub, err := cl.Subscribe(ctx, "demo", client.FromFirst())
	if err != nil {
		return &problem.Error{ID: explain.DemoFailed, What: "cannot read stream demo", Err: err}
	}
	defer sub.Close()
	began := time.Now()
	// Give up when no records arrive for the timeout. Otherwise a missing last record would block forever.
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watch := time.AfterFunc(cn.Timeout, func() { cancel(fmt.Errorf("nothing more came for %v", cn.Timeout)) })
	defer watch.Stop()
	end := st.Records()
	var records, size uint64
	for r, err := range sub.All(ctx) {
		if err != nil {
			return &problem.Error{
				ID:   explain.DemoFailed,
				What: fmt.Sprintf("reading stopped after %s of %s", prose.Count(records), prose.Plural(end, "record")),
				Err:  err,
			}
		}
		if records%4096 == 0 {
			watch.Reset(cn.Timeout)
		}
		line, err := want.next()
		switch {
		case errors.Is(err, io.EOF):
			return &problem.Error{
				ID: explain.DemoFailed,
				What: fmt.Sprintf("offset %d holds a record that was never published: %s",
					r.Offset, cli.Quoted(r.Value, false)),
			}
		case err != nil:
			return err
		case r.Offset != records:
			return &problem.Error{
				ID:   explain.DemoFailed,
				What: fmt.Sprintf("offset %d came where %d belongs", r.Offset, records),
			}
		case !bytes.Equal(line, r.Value):
			return &problem.Error{
				ID: explain.DemoFailed,
				What: fmt.Sprintf("offset %d holds %s, published was %s",
					r.Offset, cli.Quoted(r.Value, false), cli.Quoted(line, false)),
			}
		}
		size += uint64(len(r.Value))
		records++
		if records == end {
			break
		}
	}
	if line, err := want.next(); err == nil {
		return &problem.Error{
			ID:   explain.DemoFailed,
			What: fmt.Sprintf("the record after offset %d is missing: %s", records, cli.Quoted(line, false)),
		}
	}
	took := time.Since(began)
	fmt.Fprintf(a.Out, "%s in %s: %s; each is there once, in order, byte for byte\n",
		prose.Plural(records, "record"), prose.Span(took), prose.Rate(float64(records)/took.Seconds()))
	return nil
}

// expectation iterates over the lines of a file, passes times.
type expectation struct {
	path   string
	passes uint64
	file   *os.File
	lines  *cli.LineReader
}

func (e *expectation) next() ([]byte, error) {
	for {
		if e.lines == nil {
			if e.passes == 0 {
				return nil, io.EOF
			}
			f, err := os.Open(e.path)
			if err != nil {
				return nil, err
			}
			e.passes--
			e.file = f
			e.lines = cli.NewLineReader(f, 1<<30)
		}
		line, err := e.lines.Next()
		if !errors.Is(err, io.EOF) {
			return line, err
		}
		e.close()
	}
}

func (e *expectation) close() {
	if e.file != nil {
		_ = e.file.Close()
	}
	e.file = nil
	e.lines = nil
}
