package jsapi

import (
	"cmp"
	"encoding/json"
)

// AnswerStart begins the JSON of every answer to a JetStream request. The kind of the answer follows.
const AnswerStart = `{"type":"io.nats.jetstream.api.v1.`

// Failure is the result of a request that is refused.
type Failure struct {
	Error *Error `json:"error"`
}

// Answer returns the JSON of an answer: the field "type", followed by the fields of result, which encodes as an object.
// An empty kind stands for "error".
func Answer(kind string, result any) ([]byte, error) {
	fields, err := json.Marshal(result)
	if err != nil {
		return nil, err
	}
	b := []byte(AnswerStart + cmp.Or(kind, "error") + `"`)
	if len(fields) > len("{}") && fields[0] == '{' {
		b = append(b, ',')
		return append(b, fields[1:]...), nil // without the opening brace
	}
	return append(b, '}'), nil
}
