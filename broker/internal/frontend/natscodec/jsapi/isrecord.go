package jsapi

import (
	"bytes"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
)

// IsRecord reports whether a message carries a record or a client's payload, as opposed to a publish ack, a status or
// another answer of the JetStream API. answer says that JetStream has sent the message. Such a message may come from
// another node, so only its bytes tell what it is.
func IsRecord(answer bool, reply, head, data []byte) bool {
	if !answer {
		isStatus := bytes.HasPrefix(head, []byte(protocol.HeadLine+" "))
		return !isStatus
	}
	return bytes.HasPrefix(reply, []byte(AckPrefix)) || // a delivery of a consumer
		bytes.Contains(head, []byte("\r\nNats-Time-Stamp: ")) || // the answer to DIRECT.GET
		bytes.HasPrefix(data, []byte(AnswerStart+`stream_msg_get_response","message":`)) // the answer to STREAM.MSG.GET
}
