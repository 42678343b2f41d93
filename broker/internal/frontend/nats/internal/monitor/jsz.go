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
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/tidewire/tidewire/broker/internal/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/natscodec/protocol"
)

// account is what nats-server calls the only account of a server that has configured none.
const account = "$G"

// page names no size of the cluster. So KEDA takes the answer of any node, and does not look for the leader itself.
type page struct {
	header
	Config    limits           `json:"config"`
	Cluster   *jsapi.Cluster   `json:"meta_cluster,omitempty"`
	Streams   int              `json:"streams"`
	Consumers int              `json:"consumers"`
	Messages  uint64           `json:"messages"`
	Bytes     uint64           `json:"bytes"`
	Accounts  [1]accountDetail `json:"account_details"`
}

// limits are -1, as in jsapi.AccountOf: all streams together have none. The exporter would take a missing field for 0.
type limits struct {
	Memory  int64 `json:"max_memory"`
	Storage int64 `json:"max_storage"`
}

type accountDetail struct {
	Name    string          `json:"name"`
	ID      string          `json:"id"`
	Storage uint64          `json:"storage"`
	Streams []*streamDetail `json:"stream_detail"`
}

// streamDetail has only a name if the leader of the stream has not answered.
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

// jsz returns /jsz. It asks the API of JetStream as any client does, so the leader of each stream gives the figures. It leaves out those
// that have not come when ctx ends.
//
// KEDA names an account. It gets the name of a stream without figures, and reports an error for the consumers of that stream alone. The
// exporter would report such a stream as empty, so it does not get it.
func (s *Server) jsz(ctx context.Context, namesAccount bool) (*page, error) {
	socket := s.Connect()
	c := &asker{socket: socket, in: bufio.NewReaderSize(socket, 4*protocol.MaxLine), inbox: "_INBOX." + rand.Text() + "."}
	defer c.writing.Wait()
	defer socket.Close()
	defer context.AfterFunc(ctx, func() { _ = socket.Close() })()
	p := &page{header: s.header(), Config: limits{-1, -1}}
	if s.Info.Cluster != "" {
		p.Cluster = &jsapi.Cluster{Name: s.Info.Cluster, Leader: s.CatalogLeader}
	}
	streams := []*streamDetail{}
	failure := errors.New("the node has not listed its streams in time")
	c.list("STREAM.NAMES", 0, func(l *list, last bool) {
		for _, name := range l.Streams {
			one := &streamDetail{Name: name}
			if streams = append(streams, one); s.Led(name) {
				c.describe(one)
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
	for _, one := range streams {
		if p.Consumers += len(one.Consumers); one.State != nil {
			p.Messages, p.Bytes = p.Messages+one.State.Messages, p.Bytes+one.State.Bytes
		}
	}
	if p.Streams = len(streams); !namesAccount {
		streams = slices.DeleteFunc(streams, func(one *streamDetail) bool { return one.State == nil })
	}
	p.Accounts[0] = accountDetail{account, account, p.Bytes, streams}
	return p, nil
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
		m, err := protocol.ReadMessage(c.in, bytes.Clone(args), false, nil)
		if err != nil {
			return
		}
		if n, err := strconv.Atoi(strings.TrimPrefix(string(m.Subject), c.inbox)); err == nil && n >= 0 && n < len(c.takers) {
			c.open--
			c.takers[n](m.Data)
		}
	}
}
