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

// refusal is an error that has its Kafka code already.
type refusal struct {
	code  *kerr.Error
	words string
}

func refused(code *kerr.Error, format string, args ...any) error {
	return &refusal{code, fmt.Sprintf(format, args...)}
}

func (r *refusal) Error() string { return r.words }

// codes has the Kafka code for each code of the node, in an answer about a topic or a partition. Any other gets UNKNOWN_SERVER_ERROR.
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

// reasons has the codes of the node under which refusals are counted, so that all protocols use the same ones.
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

// refusal describes an error that the client gets. cause says what it concerns, and may be nil.
func (c *conn) refusal(code *kerr.Error, words string, cause error) diagnose.Failure {
	f := failures.Refusal(roster.Kafka, &c.id, c.clientID, diagnose.ReasonOther, words, env.AboutOf(cause))
	if reason, has := reasons[code]; has {
		f.Reason = reason.String()
	}
	f.Code = code.Message
	return f
}

// inTopic names the topic of an error, which may be nil.
func inTopic(topic string, err error) error { return env.Concerning(err, wire.About{Stream: topic}) }

// mostMessage limits the bytes of an error message, which may quote a request. A Kafka string has at most 32,767.
const mostMessage = 4 << 10

// failure returns the code and the words of an error about a topic or a partition; 0 and nil for no error.
func (c *conn) failure(err error) (code int16, words *string) {
	if err == nil {
		return 0, nil
	}
	var lost bool // Kafka has one code for a loss and an overload
	r, is := errors.AsType[*refusal](err)
	if !is {
		told := c.server.WireError(err)
		lost = told.Code == wire.CodeDataLoss
		c.server.port.Counts().RefusedRequests.Add(told.Code, 1)
		r = (&refusal{codes[told.Code], told.Message})
		if r.code == nil {
			r.code = kerr.UnknownServerError
		}
	}
	if len(r.words) > mostMessage {
		r = &refusal{r.code, strings.ToValidUTF8(r.words[:mostMessage], "") + "…"}
	}
	switch r.code {
	case kerr.NotLeaderForPartition, kerr.LeaderNotAvailable, kerr.RequestTimedOut, kerr.TopicAlreadyExists, kerr.UnknownTopicOrPartition:
		return r.code.Code, &r.words // every client meets these, and knows what they mean
	}
	f := c.refusal(r.code, r.words, err)
	if lost {
		f.Reason = wire.CodeDataLoss.String()
	}
	c.report(f)
	return r.code.Code, &r.words
}

// code is failure for a response that has no field for words.
func (c *conn) code(err error) int16 {
	code, _ := c.failure(err)
	return code
}

// The first versions of Produce and Fetch whose clients know KAFKA_STORAGE_ERROR.
const produceStorageError, fetchStorageError = 4, 6

// storageErrorSince replaces KAFKA_STORAGE_ERROR in a version before first. A client does not retry an unknown code.
func storageErrorSince(first, version, code int16) int16 {
	if code == kerr.KafkaStorageError.Code && version < first {
		return kerr.NotLeaderForPartition.Code
	}
	return code
}
