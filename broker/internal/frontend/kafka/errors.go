package kafka

import (
	"errors"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/failures"
	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/proto/wire"
)

// refusal is an error with a Kafka error code and a message for the client.
type refusal struct {
	code    *kerr.Error
	message string
}

func refused(code *kerr.Error, format string, args ...any) error {
	return &refusal{code: code, message: fmt.Sprintf(format, args...)}
}

func (r *refusal) Error() string { return r.message }

// codes maps the node's error codes to Kafka's, for responses about a topic or a partition. A code that is missing here
// becomes UNKNOWN_SERVER_ERROR.
var codes = map[wire.Code]*kerr.Error{
	wire.CodeMalformed:       kerr.InvalidRecord,
	wire.CodeTooLarge:        kerr.MessageTooLarge,
	wire.CodeUnsupported:     kerr.PolicyViolation,
	wire.CodeLimit:           kerr.PolicyViolation,
	wire.CodeAuth:            kerr.TopicAuthorizationFailed,
	wire.CodeDenied:          kerr.TopicAuthorizationFailed,
	wire.CodeShutdown:        kerr.NotLeaderForPartition,
	wire.CodeNotLeader:       kerr.NotLeaderForPartition,
	wire.CodeStaleMap:        kerr.NotLeaderForPartition,
	wire.CodeOverloaded:      kerr.KafkaStorageError,
	wire.CodeDataLoss:        kerr.KafkaStorageError,
	wire.CodeUnknownOutcome:  kerr.RequestTimedOut,
	wire.CodeUndecided:       kerr.RequestTimedOut,
	wire.CodeUnknownStream:   kerr.UnknownTopicOrPartition,
	wire.CodeUnknownPart:     kerr.UnknownTopicOrPartition,
	wire.CodeStreamExists:    kerr.TopicAlreadyExists,
	wire.CodeSubjectOverlap:  kerr.InvalidTopicException,
	wire.CodeBadName:         kerr.InvalidTopicException,
	wire.CodeSubjectMismatch: kerr.InvalidRecord,
	wire.CodeBadBatch:        kerr.InvalidRecord,
	wire.CodeBadSequence:     kerr.OutOfOrderSequenceNumber,
	wire.CodeSequenceGap:     kerr.OutOfOrderSequenceNumber,
	wire.CodeProducerExpired: kerr.UnknownProducerID,
	wire.CodeProducerFenced:  kerr.InvalidProducerEpoch,
	wire.CodeOffsetRange:     kerr.OffsetOutOfRange,
}

// reasons maps Kafka's codes back to the node's. Refusals are counted under the node's codes, which all protocols share.
var reasons = map[*kerr.Error]wire.Code{
	kerr.SaslAuthenticationFailed:   wire.CodeAuth,
	kerr.TopicAuthorizationFailed:   wire.CodeDenied,
	kerr.GroupAuthorizationFailed:   wire.CodeDenied,
	kerr.ClusterAuthorizationFailed: wire.CodeDenied,
	kerr.MessageTooLarge:            wire.CodeTooLarge,
	kerr.UnknownTopicOrPartition:    wire.CodeUnknownStream,
	kerr.KafkaStorageError:          wire.CodeOverloaded,
	kerr.BrokerNotAvailable:         wire.CodeOverloaded,
	kerr.CoordinatorNotAvailable:    wire.CodeOverloaded,
	kerr.CoordinatorLoadInProgress:  wire.CodeOverloaded,
	kerr.UnknownServerError:         wire.CodeInternal,
}

// describeRefusal returns the record of a refusal for the node's findings. cause says which stream or consumer it
// concerns, and may be nil.
func (c *conn) describeRefusal(code *kerr.Error, message string, cause error) diagnose.Failure {
	f := failures.Refusal(roster.Kafka, &c.id, c.clientID, diagnose.ReasonOther, message, env.AboutOf(cause))
	if reason, has := reasons[code]; has {
		f.Reason = reason.String()
	}
	f.Code = code.Message
	return f
}

// inTopic attaches the name of a topic to an error. It returns nil for nil.
func inTopic(topic string, err error) error { return env.Concerning(err, wire.About{Stream: topic}) }

// maxMessage limits the bytes of an error message, which may quote a request. A Kafka string has at most 32,767.
const maxMessage = 4 << 10

// failure converts an error about a topic or a partition to a Kafka code and message; 0 and nil for no error. It also
// reports the refusal, unless it is a routine one.
func (c *conn) failure(err error) (code int16, message *string) {
	if err == nil {
		return 0, nil
	}
	var lost bool // Kafka has one code for a loss and an overload
	r, is := errors.AsType[*refusal](err)
	if !is {
		wireErr := c.server.WireError(err)
		lost = wireErr.Code == wire.CodeDataLoss
		c.server.port.Counts().RefusedRequests.Add(wireErr.Code, 1)
		r = &refusal{code: codes[wireErr.Code], message: wireErr.Message}
		if r.code == nil {
			r.code = kerr.UnknownServerError
		}
	}
	if len(r.message) > maxMessage {
		r = &refusal{code: r.code, message: strings.ToValidUTF8(r.message[:maxMessage], "") + "…"}
	}
	switch r.code {
	case kerr.NotLeaderForPartition, kerr.LeaderNotAvailable, kerr.RequestTimedOut, kerr.TopicAlreadyExists,
		kerr.UnknownTopicOrPartition:
		return r.code.Code, &r.message // every client meets these, and knows what they mean
	}
	f := c.describeRefusal(r.code, r.message, err)
	if lost {
		f.Reason = wire.CodeDataLoss.String()
	}
	c.report(f)
	return r.code.Code, &r.message
}

// errorCode converts an error as failure does, but returns only the code. It is for responses without a message field.
func (c *conn) errorCode(err error) int16 {
	code, _ := c.failure(err)
	return code
}

// The first versions of Produce and Fetch whose clients know KAFKA_STORAGE_ERROR.
const (
	produceStorageError = 4
	fetchStorageError   = 6
)

// storageErrorSince replaces KAFKA_STORAGE_ERROR in a version before first. A client does not retry an unknown code.
func storageErrorSince(first, version, code int16) int16 {
	if code == kerr.KafkaStorageError.Code && version < first {
		return kerr.NotLeaderForPartition.Code
	}
	return code
}
