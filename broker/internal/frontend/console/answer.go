package console

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"time"

	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/frontend/httprules"
	"github.com/tidewire/tidewire/internal/text/errorinfo"
	"github.com/tidewire/tidewire/internal/text/explain"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// maxJSONBytes has room for a key and headers of 1 MiB in base64. The value of an upload does not count.
	maxJSONBytes = 2 * wire.MaxBatch
	// elementBytes is about how many bytes an object or an element of a list needs when it is decoded.
	elementBytes = 64
	// smallAnswer is the size up to which an answer is sent even without memory for it, because it may report a change.
	smallAnswer = 64 << 10
	// callTimeout ends a call early enough that package web still sends its answer.
	callTimeout = 15 * time.Second
	// uploadAnswerTimeout is how long the browser has to take the answer to an upload.
	uploadAnswerTimeout = 5 * time.Second
)

// serveCall decodes a call, runs it, and encodes its answer.
func (c *Console) serveCall(conn net.Conn, w http.ResponseWriter, r *http.Request, name string) {
	if code, why := refuseCall(r, name); code != 0 {
		if code == http.StatusMethodNotAllowed {
			w.Header().Set("Allow", http.MethodPost)
		}
		sendFailure(w, code, failure{Message: why})
		return
	}
	call, known := c.calls[name]
	if !known {
		sendFailure(w, http.StatusNotFound, failure{
			Message: "the console has no such call: if the node has a new version, load the page again",
		})
		return
	}
	if err := c.admin.Authenticate(r.Context(), conn, []string{r.Header.Get("Authorization")}, call.method); err != nil {
		fail(w, status.Convert(err))
		return
	}
	request := call.request()
	handle := call.handle
	timeout := callTimeout
	held := c.transitAccount(conn, r.Header.Values("Authorization"))
	defer held.Close()
	var err error
	if isUpload(r, name) {
		handle, err = c.receiveUpload(conn, w, r, held, request.(*logv1.ProduceRequest))
		timeout = calls.Deadline // a large record needs time to replicate
		// The write deadline of package web began with the request, and the upload has used up a part of it.
		_ = conn.SetWriteDeadline(time.Now().Add(timeout + uploadAnswerTimeout))
	} else {
		err = decode(w, r.Body, held, request)
	}
	if err != nil {
		refuseRequest(w, err)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), timeout)
	defer cancel()
	result, err := c.admin.Intercept(ctx, conn, r.Header.Get("Authorization"), call.method, request, handle)
	if err != nil {
		fail(w, status.Convert(err))
		return
	}
	if m, ok := result.(proto.Message); ok {
		result = message{m}
	}
	body, err := json.Marshal(result)
	if err != nil {
		sendFailure(w, http.StatusInternalServerError, failure{Message: "the answer cannot be encoded: " + err.Error()})
		return
	}
	if err := held.Take(int64(len(body)) - held.Held()); err != nil && len(body) > smallAnswer {
		refuseFull(w, err)
		return
	}
	send(w, http.StatusOK, body)
}

// countingReader reads JSON, and charges the memory that decoding it will need.
type countingReader struct {
	from io.Reader
	held *memory.Account
}

func (c countingReader) Read(b []byte) (int, error) {
	n, err := c.from.Read(b)
	elements := bytes.Count(b[:n], []byte(",")) + bytes.Count(b[:n], []byte("{"))
	if full := c.held.Take(int64(2*n + elementBytes*elements)); full != nil {
		return 0, full
	}
	return n, err
}

// refuseRequest answers a call whose request the node has failed to read.
func refuseRequest(w http.ResponseWriter, err error) {
	if _, full := errors.AsType[*memory.FullError](err); full {
		refuseFull(w, err)
	} else if _, large := errors.AsType[*http.MaxBytesError](err); large {
		sendFailure(w, http.StatusRequestEntityTooLarge, failure{
			Message: "the request is too large: its JSON, which includes the key and headers of a record, may have 2 MiB",
		})
	} else {
		sendFailure(w, http.StatusBadRequest, failure{Message: "the request cannot be read: " + err.Error()})
	}
}

// refuseFull answers a call for which the node has no memory.
func refuseFull(w http.ResponseWriter, err error) {
	sendFailure(w, http.StatusTooManyRequests, failure{
		Message: err.Error(),
		ID:      explain.Wire(uint16(wire.CodeOverloaded)).String(),
	})
}

// decode reads the JSON of a call into request, which is a protobuf message or a plain struct.
func decode(w http.ResponseWriter, from io.Reader, held *memory.Account, request any) error {
	body, err := io.ReadAll(countingReader{from: http.MaxBytesReader(w, io.NopCloser(from), maxJSONBytes), held: held})
	if err != nil {
		return err
	}
	if m, ok := request.(proto.Message); ok {
		return protojson.Unmarshal(body, m)
	}
	return json.Unmarshal(body, request)
}

// message is a message of protobuf inside other JSON. Fields with their default values are there too, so the page need
// not know the defaults.
type message struct{ proto.Message }

// MarshalJSON implements json.Marshaler.
func (m message) MarshalJSON() ([]byte, error) {
	return protojson.MarshalOptions{EmitDefaultValues: true}.Marshal(m.Message)
}

// failure is the answer to a call that has failed.
type failure struct {
	Message string `json:"message"`
	ID      string `json:"id,omitempty"`     // for `tidewire explain`
	Reason  string `json:"reason,omitempty"` // the name of the error in gRPC, such as ETAG_MISMATCH
	Field   string `json:"field,omitempty"`  // of the request, if one is wrong
}

// fail answers with the error in a gRPC status.
func fail(w http.ResponseWriter, s *status.Status) {
	decoded := errorinfo.Decode(s.Err())
	f := failure{Message: decoded.Message, ID: decoded.ID, Reason: decoded.Reason, Field: decoded.Field}
	code := httprules.Status(s.Code())
	if code == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", "Bearer")
	}
	sendFailure(w, code, f)
}

func sendFailure(w http.ResponseWriter, code int, f failure) {
	body, _ := json.Marshal(f) // strings always encode
	send(w, code, body)
}

func send(w http.ResponseWriter, code int, body []byte) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_, _ = w.Write(body) // the browser may have gone
}
