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
	"net/url"
	"strconv"
	"strings"
	"sync"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/internal/text/prose"
)

// account is what nats-server calls the only account of a server that has configured none.
const account = "$G"

// page is the JSON of /jsz. It leaves out the size of the cluster, so that KEDA accepts the answer of any node, and does
// not look for the leader itself.
type page struct {
	header
	Config        limits          `json:"config"`
	Cluster       *jsapi.Cluster  `json:"meta_cluster,omitempty"`
	Streams       int             `json:"streams"`
	*streamTotals                 // nil if streams are Missing
	Missing       []string        `json:"missing,omitempty"` // the streams without figures, as in the lists of JetStream
	Accounts      []accountDetail `json:"account_details,omitempty"`
	Total         int             `json:"total"` // of accounts
}

type streamTotals struct {
	Consumers int    `json:"consumers"`
	Messages  uint64 `json:"messages"`
	Bytes     uint64 `json:"bytes"`
}

// limits are the storage limits of the account. Both are -1 (unlimited), as in jsapi.AccountOf.
// The exporter would read a missing field as 0.
type limits struct {
	Memory  int64 `json:"max_memory"`
	Storage int64 `json:"max_storage"`
}

type accountDetail struct {
	Name    string          `json:"name"`
	ID      string          `json:"id"`
	Storage *uint64         `json:"storage,omitempty"`
	Streams []*streamDetail `json:"stream_detail,omitempty"`
}

// streamDetail has only a name if the leader of the stream has not answered.
type streamDetail struct {
	Name      string             `json:"name"`
	Created   json.RawMessage    `json:"created,omitempty"`
	Cluster   json.RawMessage    `json:"cluster,omitempty"`
	Config    json.RawMessage    `json:"config,omitempty"`
	State     *jsapi.StreamState `json:"state,omitempty"`
	Consumers []consumerDetail   `json:"consumer_detail,omitempty"`

	listed bool // Consumers has all that the client may see
}

func (s *streamDetail) complete() bool { return s.State != nil && s.listed }

type consumerDetail map[string]json.RawMessage

// list is an answer with names of streams, or with consumers.
type list struct {
	jsapi.Page
	Error     *jsapi.Error
	Streams   []string
	Consumers []consumerDetail
}

// jsz returns /jsz. It has the totals only if all streams have answered before ctx ends. Without them and without the
// streams, the page is of no use, and the exporter would report zeros. So that is an error.
func (s *Server) jsz(ctx context.Context, query url.Values) (*page, error) {
	f, err := parseFilters(query)
	if err != nil {
		return nil, err
	}
	p := &page{header: s.header(), Config: limits{Memory: -1, Storage: -1}, Total: 1}
	if s.Info.Cluster != "" {
		p.Cluster = &jsapi.Cluster{Name: s.Info.Cluster, Leader: s.CatalogLeader}
	}
	if f.leaderOnly && p.Cluster != nil && s.CatalogLeader != s.Info.ServerName {
		return nil, badRequest("leader-only is set, and this node does not lead the catalog")
	}
	streams, err := s.describeStreams(ctx)
	if err != nil {
		return nil, err
	}
	var sum streamTotals
	for _, one := range streams {
		if !one.complete() {
			p.Missing = append(p.Missing, one.Name)
			continue
		}
		sum.Consumers += len(one.Consumers)
		sum.Messages += one.State.Messages
		sum.Bytes += one.State.Bytes
	}
	p.Streams = len(streams)
	detail := accountDetail{Name: account, ID: account}
	switch {
	case len(p.Missing) == 0:
		p.streamTotals = &sum
		detail.Storage = &sum.Bytes
	case !f.streams || !f.showsAccount():
		return nil, fmt.Errorf("the totals are not known, because the leader of %s does not answer: add ?streams=true for the other streams",
			prose.SomeNames(p.Missing))
	}
	if f.streams {
		detail.Streams = s.filterStreams(streams, &f)
	}
	if f.showsAccount() {
		p.Accounts = []accountDetail{detail}
	}
	return p, nil
}

// filterStreams returns the streams with what the filters ask for.
//
// A stream whose leader has not answered is listed by name only, and only if the request names an account, as KEDA does.
// KEDA then reports an error for the consumers of that stream alone. The exporter would report such a stream as empty.
func (s *Server) filterStreams(streams []*streamDetail, f *filters) (all []*streamDetail) {
	for _, one := range streams {
		if !one.complete() {
			if f.account != "" && !f.streamLeaderOnly {
				all = append(all, &streamDetail{Name: one.Name})
			}
			continue
		}
		var led jsapi.Cluster
		_ = json.Unmarshal(one.Cluster, &led) // a single node may name none
		if f.streamLeaderOnly && led.Leader != "" && led.Leader != s.Info.ServerName {
			continue
		}
		if !f.consumers {
			one.Consumers = nil
		}
		if !f.config {
			one.Config = nil
			for _, consumer := range one.Consumers {
				delete(consumer, "config")
			}
		}
		all = append(all, one)
	}
	return all
}

// describeStreams asks the API of JetStream as any client does, so the leader of each stream gives the figures. It leaves
// out those that have not come when ctx ends.
func (s *Server) describeStreams(ctx context.Context) (streams []*streamDetail, err error) {
	socket := s.Connect()
	c := &apiClient{
		socket: socket,
		in:     bufio.NewReaderSize(socket, 4*protocol.MaxLine),
		inbox:  "_INBOX." + rand.Text() + ".",
	}
	defer c.writing.Wait()
	defer socket.Close()
	defer context.AfterFunc(ctx, func() { _ = socket.Close() })()
	err = errors.New("the node has not listed its streams in time")
	c.list("STREAM.NAMES", 0, func(l *list, last bool) {
		for _, name := range l.Streams {
			one := &streamDetail{Name: name}
			streams = append(streams, one)
			if s.Led(name) {
				c.describe(one)
			}
		}
		if l.Error != nil {
			err = l.Error
		} else if last {
			err = nil
		}
	})
	c.run()
	return streams, err
}

// apiClient sends requests to JetStream, many at a time.
type apiClient struct {
	socket   net.Conn
	in       *bufio.Reader
	inbox    string
	unsent   []byte
	handlers []func(answer []byte) // by the last token of the reply subject
	open     int                   // requests without an answer
	writing  sync.WaitGroup
}

// describe asks for a stream and its consumers.
func (c *apiClient) describe(s *streamDetail) {
	c.ask("STREAM.INFO."+s.Name, "", func(answer []byte) { _ = json.Unmarshal(answer, s) }) // an error has none of these fields
	c.list("CONSUMER.LIST."+s.Name, 0, func(l *list, last bool) {
		s.Consumers = append(s.Consumers, l.Consumers...)
		s.listed = last && l.Error == nil
	})
}

// list asks for the parts of a list from an offset on, and calls take for each.
func (c *apiClient) list(function string, offset int, take func(l *list, last bool)) {
	c.ask(function, fmt.Sprintf(`{"offset":%d}`, offset), func(answer []byte) {
		var l list
		if json.Unmarshal(answer, &l) != nil {
			return
		}
		last := l.Limit == 0 || offset+l.Limit >= l.Total
		take(&l, last)
		if !last {
			c.list(function, offset+l.Limit, take)
		}
	})
}

// ask adds a request. run sends it, and calls take with the answer.
func (c *apiClient) ask(function, body string, take func(answer []byte)) {
	if len(c.handlers) == 0 {
		c.unsent = fmt.Appendf(c.unsent, "SUB %s* 1\r\n", c.inbox)
	}
	c.unsent = fmt.Appendf(c.unsent, "PUB $JS.API.%s %s%d %d\r\n%s\r\n", function, c.inbox,
		len(c.handlers), len(body), body)
	c.handlers = append(c.handlers, take)
	c.open++
}

// run serves the requests, and those that their answers lead to, until all are answered or the connection ends.
func (c *apiClient) run() {
	for c.open > 0 {
		// Another goroutine writes, because the server may not read on until this one has read its answers.
		// A connection does not interleave the bytes of two writes.
		if b := c.unsent; len(b) > 0 {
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
		const headers = false
		m, err := protocol.ReadMessage(c.in, bytes.Clone(args), headers, nil)
		if err != nil {
			return
		}
		if n, err := strconv.Atoi(strings.TrimPrefix(string(m.Subject), c.inbox)); err == nil && n >= 0 &&
			n < len(c.handlers) {
			c.open--
			c.handlers[n](m.Data)
		}
	}
}
