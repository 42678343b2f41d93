package consume

import (
	"fmt"
	"time"

	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// ErrExists refuses a request that does not fit the consumer with this name.
func ErrExists(name, format string, args ...any) error {
	return &wire.Error{Code: wire.CodeConsumerExists, About: wire.About{Consumer: name}, Message: fmt.Sprintf(format, args...)}
}

// ErrUndecided asks the client to repeat a request shortly.
func ErrUndecided(format string, args ...any) error {
	return &wire.Error{Code: wire.CodeUndecided, Bits: wire.ErrorRetriable, RetryAfter: time.Second / 4, Message: fmt.Sprintf(format, args...)}
}

// ErrUpgraded refuses a change in one partition, after format 21 has begun. Its repetition goes to the catalog.
func ErrUpgraded(name string) error {
	return ErrUndecided("consumer %q is moving into the catalog: repeat the call", name)
}

// ErrRemoved ends a member that returns to a removed consumer.
func ErrRemoved(name string) error {
	return &wire.Error{Code: wire.CodeFenced, Message: fmt.Sprintf(
		"consumer %q was removed while this member was away: restart the application to create it again", name)}
}

// ErrOtherKind refuses a client that takes a queue for a consumer group, or the reverse.
func ErrOtherKind(name string, has wire.ConsumerKind) error {
	return ErrExists(name, "consumer %q exists and is %s: choose another name, or remove it", name, kindNames[has])
}

// ErrOtherFilters refuses a member that may not change the filters.
func ErrOtherFilters(q *wire.Consume, has []string) error {
	return ErrExists(q.Consumer, "consumer %q has the filter %q, not %q: start the application with that, or with another name",
		q.Consumer, has, q.Config.Filters)
}

// ErrInUse refuses filters that do not fit those of a member.
func ErrInUse(q *wire.Consume, member string, filters []string) error {
	return ErrExists(q.Consumer, "client %s uses consumer %q with the filter %q, not %q: stop it first, or choose another name",
		member, q.Consumer, filters, q.Config.Filters)
}

// ErrWouldChange refuses to create a consumer that exists with other settings.
func ErrWouldChange(name, changes string) error {
	return ErrExists(name, "consumer %q exists, and this would change %s: update it, or choose another name", name, changes)
}

// ErrKafka refuses to update a Kafka group.
func ErrKafka(name string) error {
	return ErrExists(name, "consumer %q is a Kafka group, whose clients have its settings", name)
}

// ErrOfNATS refuses to change the consumer of a NATS client.
func ErrOfNATS(name, changes string) error {
	return ErrExists(name, "NATS clients have made consumer %q, and this would change %s: "+
		"update it with a NATS client, or choose another name", name, changes)
}

// ErrMayExist refuses a new consumer while a stream does not answer that may have a copy of it.
func ErrMayExist(name string, in *cluster.Stream) error {
	return ErrUndecided("consumer %q is new in stream %q, and may exist in another stream that does not answer: "+
		"`tidewire why` shows an administrator which", name, in.Name)
}

// ErrMayMerge refuses new subjects while a stream does not answer.
func ErrMayMerge(st *cluster.Stream) error {
	return ErrUndecided("the new subjects of stream %q could merge two consumers with one name, and a stream that may have "+
		"one does not answer: `tidewire why` shows an administrator which", st.Name)
}
