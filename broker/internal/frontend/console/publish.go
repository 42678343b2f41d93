package console

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"

	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/frontend/httprules"
	"github.com/tidewire/tidewire/internal/auth"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// The page sends the call Produce as an upload. Its body is the JSON of the request without the value, followed by the
// bytes of the value. So the node knows the subject, and with it the stream's limit, before it reads the value.
const (
	uploadCall = "Produce"
	uploadType = "application/octet-stream"
	jsonHeader = "Tidewire-Json-Bytes" // the length of the JSON
)

// receiveUpload reads an upload into request, and returns the handler of the call. If the console is read-only, or the
// value is too large for its stream, the value stays unread and the handler refuses the call.
func (c *Console) receiveUpload(conn net.Conn, w http.ResponseWriter, r *http.Request, held *memory.Account,
	request *logv1.ProduceRequest) (grpc.UnaryHandler, error) {
	jsonBytes, err := strconv.ParseInt(r.Header.Get(jsonHeader), 10, 64)
	beyondBody := r.ContentLength >= 0 && jsonBytes > r.ContentLength
	if err != nil || jsonBytes < 0 || beyondBody {
		return nil, fmt.Errorf("the header %s is not the length of a part of the body", jsonHeader)
	}
	if err := decode(w, io.LimitReader(r.Body, jsonBytes), held, request); err != nil {
		return nil, err
	}
	m := request.Message
	if m == nil || len(m.Value) > 0 {
		return nil, errors.New("the JSON of an upload needs a message without a value")
	}
	if !c.settings().Writable {
		return func(ctx context.Context, _ any) (any, error) { return nil, c.refuseWrite(ctx, auth.Publish, "") }, nil
	}
	body := httprules.Body{Conn: conn, Writer: w, Request: r, Size: r.ContentLength - jsonBytes, Held: held}
	caller := func() (*auth.Identity, error) {
		return c.admin.Identify(r.Context(), conn, []string{r.Header.Get("Authorization")})
	}
	limit := c.records.RecordLimit(r.Context(), caller, m.Subject, body.Size)
	m.Value, err = body.Value(limit)
	if errors.Is(err, httprules.ErrOverLimit) {
		return func(ctx context.Context, _ any) (any, error) {
			return nil, c.records.CheckSize(ctx, m.Subject, limit, max(int(body.Size), limit.Bytes()+1))
		}, nil
	}
	return c.calls[uploadCall].handle, err
}

// produce publishes one record, if the console may write.
func (c *Console) produce(ctx context.Context, r *logv1.ProduceRequest) (*logv1.ProduceResponse, error) {
	const preview = false
	if err := c.mayWrite(ctx, auth.Publish, "", preview); err != nil {
		return nil, err
	}
	return c.log.Produce(ctx, r)
}

// plannedUpload describes an upload that the page is about to send.
type plannedUpload struct {
	Subject    string `json:"subject"`
	ValueBytes int    `json:"valueBytes"`
}

// checkUpload returns the refusal that an upload would get. The node closes the connection if it leaves a large value
// unread, and a browser that is still sending may then report only a network error.
func (c *Console) checkUpload(ctx context.Context, r *plannedUpload) (struct{}, error) {
	const preview = false
	if err := c.mayWrite(ctx, auth.Publish, "", preview); err != nil {
		return struct{}{}, err
	}
	caller := func() (*auth.Identity, error) { return calls.Caller(ctx), nil }
	limit := c.records.RecordLimit(ctx, caller, r.Subject, int64(r.ValueBytes))
	return struct{}{}, c.records.CheckSize(ctx, r.Subject, limit, r.ValueBytes)
}
