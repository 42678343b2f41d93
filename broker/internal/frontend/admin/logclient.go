package admin

import (
	"cmp"
	"context"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/quota"
	"github.com/tidewire/tidewire/broker/internal/roster"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// logClient is a caller of LogService on the roster of the node.
type logClient struct {
	*roster.Client
	connected context.Context // ends when an operator disconnects the client
	uncount   func()          // takes the connection off the client's quotas
}

// logClients are the callers of LogService on one connection. Each call has its own token, so there may be several.
type logClients struct {
	mu      sync.Mutex           // guards the fields below
	byToken map[string]logClient // by the id of the token; empty for the identity of the connection
	closed  bool
}

// lastErrorTime is how long the connection of a disconnected client stays open, so that its calls get their error.
const lastErrorTime = time.Second

// serveUnary calls the handler of a call, and counts its records if it is one of LogService.
func (s *Server) serveUnary(ctx context.Context, method string, id *auth.Identity, request any, handler grpc.UnaryHandler) (answer any, err error) {
	if !isLogService(method) || callOf(ctx) == nil { // the console is no client
		return handler(ctx, request)
	}
	err = s.asLogClient(ctx, id, func(ctx context.Context, c *roster.Client) error {
		countRequest(c, request)
		if answer, err = handler(ctx, request); err == nil {
			noteServed(c, request)
			countAnswer(c, answer)
		}
		return err
	})
	return answer, err
}

// serveStream does the same for a call with streams.
func (s *Server) serveStream(srv any, method string, id *auth.Identity, w *watching, handler grpc.StreamHandler) error {
	if !isLogService(method) {
		return handler(srv, w)
	}
	return s.asLogClient(w.ctx, id, func(ctx context.Context, c *roster.Client) error {
		return handler(srv, &counted{ServerStream: &watching{w.ServerStream, ctx}, client: c})
	})
}

// asLogClient calls serve with the client that makes a call, and with a context that ends when an operator disconnects the client.
func (s *Server) asLogClient(ctx context.Context, id *auth.Identity, serve func(context.Context, *roster.Client) error) error {
	from := callerOf(ctx)
	c, err := from.clients.find(id, func() (logClient, error) { return s.addLogClient(ctx, from, id) })
	switch {
	case err != nil:
		return err
	case c.connected.Err() != nil:
		return roster.Disconnected
	}
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	defer context.AfterFunc(c.connected, func() { end(roster.Disconnected) })()
	err = serve(ctx, c.Client)
	if err != nil && c.connected.Err() != nil {
		return roster.Disconnected
	}
	return err
}

func isLogService(method string) bool {
	return strings.HasPrefix(method, "/"+logv1.LogService_ServiceDesc.ServiceName+"/")
}

func (s *Server) addLogClient(ctx context.Context, from *caller, id *auth.Identity) (logClient, error) {
	uncount, err := quota.Of(s.cfg.Node).Meter(id.Name).Open(auth.Connections)
	if err != nil {
		return logClient{}, err
	}
	connected, end := context.WithCancel(context.Background())
	name, who := strings.Join(metadata.ValueFromIncomingContext(ctx, "user-agent"), " "), *id
	return logClient{s.roster.Add(from.door, who, name, func() {
		s.cfg.Logger.Info("connection closed: an operator has disconnected the client", zap.Stringer("client", &who))
		end()
		time.AfterFunc(lastErrorTime, func() { _ = from.conn.Close() })
	}), connected, uncount}, nil
}

// find returns the client with an identity, and calls add if there is none yet. Error: context.Canceled if the connection has ended.
func (cs *logClients) find(id *auth.Identity, add func() (logClient, error)) (c logClient, err error) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.closed {
		return c, context.Canceled
	}
	c, known := cs.byToken[id.Token]
	if !known {
		if c, err = add(); err != nil {
			return c, err
		}
		if cs.byToken == nil {
			cs.byToken = make(map[string]logClient)
		}
		cs.byToken[id.Token] = c
	}
	return c, nil
}

// close takes the clients off the roster.
func (cs *logClients) close() {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.closed = true
	for _, c := range cs.byToken {
		c.Remove()
		c.uncount()
	}
}

// counted is a stream of LogService whose records count for its client.
type counted struct {
	grpc.ServerStream
	client *roster.Client
	first  any // the first request, which comes before the first answer
	noted  bool
}

func (c *counted) RecvMsg(m any) error {
	err := c.ServerStream.RecvMsg(m)
	if err == nil {
		countRequest(c.client, m)
		if c.first == nil {
			c.first = m
		}
	}
	return err
}

func (c *counted) SendHeader(md metadata.MD) error {
	c.noteFirst()
	return c.ServerStream.SendHeader(md)
}

func (c *counted) SendMsg(m any) error {
	c.noteFirst()
	countAnswer(c.client, m)
	return c.ServerStream.SendMsg(m)
}

func (c *counted) noteFirst() {
	if !c.noted {
		c.noted = true
		noteServed(c.client, c.first)
	}
}

// countRequest counts the records that a request publishes.
func countRequest(c *roster.Client, request any) {
	switch r := request.(type) {
	case *logv1.ProduceRequest:
		c.Published(1, bytesOf(r.Message))
	case *logv1.ProduceStreamRequest:
		c.Published(len(r.Messages), bytesOf(r.Messages...))
	case *logv1.PutValueRequest:
		c.Published(1, len(r.Key)+len(r.Value))
	case *logv1.DeleteValueRequest:
		c.Published(1, len(r.Key))
	}
}

// countAnswer counts the records in an answer, and notes the streams that it acknowledges.
func countAnswer(c *roster.Client, answer any) {
	switch a := answer.(type) {
	case interface{ GetRecords() []*logv1.Record }:
		c.Read(len(a.GetRecords()), bytesOf(a.GetRecords()...))
	case interface{ GetEntry() *logv1.Entry }:
		if e := a.GetEntry(); e != nil {
			c.Read(1, len(e.Value))
		}
	case *logv1.ProduceResponse:
		c.Note(roster.Use{Kind: roster.Publish, Stream: a.Ack.GetStream()})
	case *logv1.ProduceStreamResponse:
		for i, ack := range a.Acks {
			if i == 0 || ack.Stream != a.Acks[i-1].Stream {
				c.Note(roster.Use{Kind: roster.Publish, Stream: ack.Stream})
			}
		}
	}
}

// noteServed notes the use that a request names, after the node has allowed it.
func noteServed(c *roster.Client, request any) {
	switch r := request.(type) {
	case *logv1.PutValueRequest, *logv1.DeleteValueRequest:
		c.Note(roster.Use{Kind: roster.Publish, Stream: nameOf(r)})
	case *logv1.ConsumeRequest, *logv1.GetValueRequest, *logv1.GetHistoryRequest:
		c.Note(roster.Use{Kind: roster.Fetch, Stream: nameOf(r)})
	case *logv1.ConsumeStreamRequest:
		u := roster.Use{Kind: roster.Subscribe, Subject: r.Filter, Consumer: cmp.Or(r.Consumer, r.Queue)}
		if u.Consumer != "" {
			u.Kind = roster.Consume
		}
		c.Note(u)
	}
}

// bytesOf adds up the subjects, keys, headers and values of messages or records.
func bytesOf[R interface {
	GetSubject() string
	GetKey() []byte
	GetHeaders() []*logv1.Header
	GetValue() []byte
}](all ...R) (bytes int) {
	for _, r := range all {
		bytes += len(r.GetSubject()) + len(r.GetKey()) + len(r.GetValue())
		for _, h := range r.GetHeaders() {
			bytes += len(h.GetName()) + len(h.GetValue())
		}
	}
	return bytes
}
