package jsapi

import (
	"bytes"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
)

// IsRecord reports whether a message has a record, or comes from a client. Acks, statuses and the other answers of JetStream do not. An
// answer may come from another node, so only its bytes tell what it is.
func IsRecord(answer bool, reply, head, data []byte) bool {
	if !answer {
		return !bytes.HasPrefix(head, []byte(protocol.HeadLine+" "))
	}
	return bytes.HasPrefix(reply, []byte(AckPrefix)) || bytes.Contains(head, []byte("\r\nNats-Time-Stamp: ")) ||
		bytes.HasPrefix(data, []byte(AnswerStart+`stream_msg_get_response","message":`))
}
