// Package monitor makes the page /jsz, as far as KEDA's scaler reads it. It asks the API of JetStream as any client does. So the page has what
// that client may know, and the leader of each stream gives the figures.
//
// The page names no size of the cluster. So KEDA takes the answer of any node, and does not look for the leader itself.
package monitor

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/tidewire/tidewire/broker/internal/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/natscodec/protocol"
)

// account is what nats-server calls the only account of a server that has configured none.
const account = "$G"

type page struct {
	Server    string           `json:"server_id"`
	Now       time.Time        `json:"now"`
	Streams   int              `json:"streams"`
	Consumers int              `json:"consumers"`
	Messages  uint64           `json:"messages"`
	Bytes     uint64           `json:"bytes"`
	Accounts  [1]accountDetail `json:"account_details"`
}

type accountDetail struct {
	Name    string          `json:"name"`
	ID      string          `json:"id"`
	Streams []*streamDetail `json:"stream_detail"`
}

// streamDetail has only a name if the leader of the stream has not answered. KEDA then reports an error for the consumers of this stream alone.
type streamDetail struct {
	Name      string             `json:"name"`
	Created   json.RawMessage    `json:"created,omitempty"`
	Cluster   json.RawMessage    `json:"cluster,omitempty"`
	Config    json.RawMessage    `json:"config,omitempty"`
	State     *jsapi.StreamState `json:"state,omitempty"`
	Consumers []json.RawMessage  `json:"consumer_detail,omitempty"`
}

// list is an answer with names of streams, or with consumers.
type list struct {
	jsapi.Page
	Error     *jsapi.Error
	Streams   []string
	Consumers []json.RawMessage
}

// Page returns the page of a server as JSON. socket is a new connection to it; Page closes it. led reports whether a stream has a leader. Page
// leaves out the figures that have not come when ctx ends.
func Page(ctx context.Context, server string, socket net.Conn, led func(stream string) bool) ([]byte, error) {
	c := &asker{socket: socket, in: bufio.NewReaderSize(socket, 4*protocol.MaxLine), inbox: "_INBOX." + rand.Text() + "."}
	defer c.writing.Wait()
	defer socket.Close()
	defer context.AfterFunc(ctx, func() { _ = socket.Close() })()
	p := page{Server: server, Now: time.Now().UTC()}
	streams := []*streamDetail{}
	failure := errors.New("the node has not listed its streams in time")
	c.list("STREAM.NAMES", 0, func(l *list, last bool) {
		for _, name := range l.Streams {
			s := &streamDetail{Name: name}
			if streams = append(streams, s); led(name) {
				c.describe(s)
			}
		}
		if l.Error != nil {
			failure = l.Error
		} else if last {
			failure = nil
		}
	})
	if c.run(); failure != nil {
		return nil, failure
	}
	for _, s := range streams {
		if p.Consumers += len(s.Consumers); s.State != nil {
			p.Messages, p.Bytes = p.Messages+s.State.Messages, p.Bytes+s.State.Bytes
		}
	}
	p.Streams, p.Accounts[0] = len(streams), accountDetail{account, account, streams}
	return json.Marshal(p)
}

// asker sends requests to JetStream, many at a time.
type asker struct {
	socket  net.Conn
	in      *bufio.Reader
	inbox   string
	unsent  []byte
	takers  []func(answer []byte) // by the last token of the reply subject
	open    int                   // requests without an answer
	writing sync.WaitGroup
}

// describe asks for a stream and its consumers.
func (c *asker) describe(s *streamDetail) {
	c.ask("STREAM.INFO."+s.Name, "", func(answer []byte) { _ = json.Unmarshal(answer, s) }) // an error has none of these fields
	c.list("CONSUMER.LIST."+s.Name, 0, func(l *list, _ bool) { s.Consumers = append(s.Consumers, l.Consumers...) })
}

// list asks for the parts of a list from an offset on, and calls take for each.
func (c *asker) list(function string, offset int, take func(l *list, last bool)) {
	c.ask(function, fmt.Sprintf(`{"offset":%d}`, offset), func(answer []byte) {
		var l list
		if json.Unmarshal(answer, &l) != nil {
			return
		}
		last := l.Limit == 0 || offset+l.Limit >= l.Total
		if take(&l, last); !last {
			c.list(function, offset+l.Limit, take)
		}
	})
}

// ask adds a request. run sends it, and calls take with the answer.
func (c *asker) ask(function, body string, take func(answer []byte)) {
	if len(c.takers) == 0 {
		c.unsent = fmt.Appendf(c.unsent, "SUB %s* 1\r\n", c.inbox)
	}
	c.unsent = fmt.Appendf(c.unsent, "PUB $JS.API.%s %s%d %d\r\n%s\r\n", function, c.inbox, len(c.takers), len(body), body)
	c.takers = append(c.takers, take)
	c.open++
}

// run serves the requests, and those that their answers lead to, until all are answered or the connection ends.
func (c *asker) run() {
	for c.open > 0 {
		if b := c.unsent; len(b) > 0 { // the server may wait until this goroutine reads on. A connection keeps the bytes of each write together
			c.unsent = nil
			c.writing.Go(func() { _, _ = c.socket.Write(b) })
		}
		line, err := c.in.ReadSlice('\n')
		if err != nil {
			return
		}
		word, args := protocol.CutWord(bytes.TrimSuffix(line, []byte("\r\n")))
		if string(word) != "MSG" {
			continue
		}
		m, err := protocol.ReadMessage(c.in, bytes.Clone(args), false)
		if err != nil {
			return
		}
		if n, err := strconv.Atoi(strings.TrimPrefix(string(m.Subject), c.inbox)); err == nil && n >= 0 && n < len(c.takers) {
			c.open--
			c.takers[n](m.Data)
		}
	}
}
