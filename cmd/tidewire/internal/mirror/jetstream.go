package mirror

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
)

// JetStream is a connection to the JetStream API of a NATS server, or of a Tidewire cluster.
type JetStream struct {
	conn    *nats.Conn
	timeout time.Duration
}

// DialJetStream connects to one of the comma-separated URLs. A lost connection reconnects by itself. timeout
// applies to each request.
func DialJetStream(urls string, timeout time.Duration, options ...nats.Option) (*JetStream, error) {
	defaults := []nats.Option{
		nats.Name("tidewire mirror"),
		nats.Timeout(timeout),
		nats.MaxReconnects(-1), // no limit
		nats.ReconnectWait(250 * time.Millisecond),
		nats.ReconnectBufSize(-1), // buffer nothing while disconnected
		nats.IgnoreAuthErrorAbort(),
		nats.PingInterval(timeout),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}), // ask reports the errors that matter
	}
	conn, err := nats.Connect(urls, append(defaults, options...)...)
	if err != nil {
		return nil, err
	}
	return &JetStream{conn: conn, timeout: timeout}, nil
}

// Close ends the connection.
func (j *JetStream) Close() { j.conn.Close() }

// apiError is an error response of the JetStream API.
type apiError struct {
	Status      int    `json:"code"`
	Number      int    `json:"err_code"`
	Description string `json:"description"`
}

func (e *apiError) Error() string { return e.Description }

// noMessage is the err_code with which STREAM.MSG.GET says that there is no such message.
const noMessage = 10037

// ask sends request, unless it is nil, to $JS.API.<function>, and decodes the answer.
func (j *JetStream) ask(ctx context.Context, function string, request, answer any) (err error) {
	var body []byte
	if request != nil {
		body, err = json.Marshal(request)
		if err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, j.timeout)
	defer cancel()
	before := j.conn.LastError()
	m, err := j.conn.RequestWithContext(ctx, "$JS.API."+function, body)
	switch last := j.conn.LastError(); {
	case err == nil:
	case !j.conn.IsConnected():
		return errors.New("the connection to the NATS address is lost")
	case errors.Is(last, nats.ErrPermissionViolation) && last != before: // the server does not answer such a request
		return fmt.Errorf("%w: %v", errDenied, last)
	case errors.Is(err, nats.ErrNoResponders):
		return errors.New("JetStream does not answer: is it enabled for this account?")
	default:
		return fmt.Errorf("no answer to %s: %w", function, err)
	}
	var refusal struct{ Error *apiError }
	if err := json.Unmarshal(m.Data, &refusal); err != nil {
		return fmt.Errorf("the answer to %s: %w", function, err)
	}
	if refusal.Error != nil {
		return refusal.Error
	}
	return json.Unmarshal(m.Data, answer)
}

// portableConfig returns the configuration of a stream or consumer without the fields in drop, and without the
// metadata that a server adds.
func portableConfig(config json.RawMessage, drop ...string) (json.RawMessage, error) {
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(config, &fields); err != nil {
		return nil, err
	}
	var metadata map[string]string
	if given, ok := fields["metadata"]; ok {
		if err := json.Unmarshal(given, &metadata); err != nil {
			return nil, err
		}
		maps.DeleteFunc(metadata, func(key, _ string) bool { return strings.HasPrefix(key, "_nats.") })
		fields["metadata"], _ = json.Marshal(metadata) // a map of strings cannot fail
	}
	if len(metadata) == 0 {
		delete(fields, "metadata")
	}
	for _, name := range drop {
		delete(fields, name)
	}
	return json.Marshal(fields)
}
