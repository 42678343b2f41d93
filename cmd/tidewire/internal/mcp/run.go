package mcp

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
)

var errLate = &problem.Error{
	ID:   explain.Timeout,
	What: "the call was cancelled, or has reached its time limit",
	Todo: "ask for less, or start `tidewire mcp` with a longer --timeout",
}

// options say how a command runs.
type options struct {
	lines      bool // it prints any number of values, and the result is their list
	streamETag string
	shorten    func(client.Record) client.Record
}

// run executes a tidewire command in this process, and decodes its JSON output.
func (s *server) run(ctx context.Context, l line, o options) *answer {
	printed, out := io.Pipe()
	values := list{}
	var unreadable error
	var reading sync.WaitGroup
	reading.Go(func() { // while the command runs, so that only one large record is in memory as JSON
		values, unreadable = decodeAll(printed)
		printed.CloseWithError(unreadable)
	})
	var stderr notes
	app := s.cn.Nested(link.MCPAgent, out, &stderr)
	app.StreamETag = o.streamETag
	app.Shorten = o.shorten
	root := s.root(app)
	root.SetArgs(l.words())
	err := root.ExecuteContext(ctx)
	_ = out.Close()
	reading.Wait()

	a := &answer{err: err, notes: stderr.lines()}
	if _, silent := errors.AsType[problem.Silent](err); silent && ctx.Err() != nil {
		a.err = errLate
	} else if silent {
		a.err = &problem.Error{ID: explain.ReadingStopped, What: "the result is not complete", Todo: "see the notes"}
	} else if err == nil {
		a.err = unreadable
	}
	if o.lines {
		a.result = values
	} else if len(values) > 0 {
		a.result = values[0]
	}
	return a
}

// decodeAll decodes values until r ends.
func decodeAll(r io.Reader) (list, error) {
	all := list{}
	d := json.NewDecoder(r)
	d.UseNumber()
	for d.More() {
		v, err := decode(d)
		if err != nil {
			return all, err
		}
		all = append(all, v)
	}
	return all, nil
}

// connection returns a connection for one goroutine.
func (s *server) connection() *cli.Connection {
	return s.cn.Nested(link.MCPAgent, io.Discard, io.Discard).Connection(new(cobra.Command))
}

// notes keeps the beginning of what a command writes to standard error. It is safe for concurrent use.
type notes struct {
	mu   sync.Mutex
	text []byte
}

func (n *notes) Write(b []byte) (int, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.text) < mostAnswerBytes { // more does not fit, and the answer says so
		n.text = append(n.text, b...)
	}
	return len(b), nil
}

func (n *notes) lines() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return strings.FieldsFunc(string(n.text), func(r rune) bool { return r == '\n' })
}
