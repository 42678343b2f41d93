// Package refuse has the errors with which a node refuses a request about a consumer.
package refuse

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/proto/wire"
)

// Exists refuses a request that does not fit the consumer with this name.
func Exists(name, format string, args ...any) error {
	return &wire.Error{Code: wire.CodeConsumerExists, Consumer: name, Message: fmt.Sprintf(format, args...)}
}

// Undecided asks the client to repeat a request shortly.
func Undecided(format string, args ...any) error {
	return &wire.Error{Code: wire.CodeUndecided, Bits: wire.ErrorRetriable, RetryAfter: time.Second / 4, Message: fmt.Sprintf(format, args...)}
}

// Imported refuses a change of a partition's copy that the catalog imports. Its repetition goes to the catalog.
func Imported(name string) error {
	return Undecided("consumer %q is moving into the catalog: repeat the call", name)
}

// Removed ends a member that returns to a removed consumer.
func Removed(name string) error {
	return &wire.Error{Code: wire.CodeFenced, Message: fmt.Sprintf(
		"consumer %q was removed while this member was away: restart the application to create it again", name)}
}

// OtherKind refuses a client that takes a queue for a consumer group, or the reverse.
func OtherKind(name string, has wire.ConsumerKind) error {
	return Exists(name, "consumer %q exists and is %s: choose another name, or remove it", name, kindNames[has])
}

// OtherFilters refuses a member that may not change the filters.
func OtherFilters(q *wire.Consume, has []string) error {
	return Exists(q.Consumer, "consumer %q has the filter %q, not %q: start the application with that, or with another name",
		q.Consumer, has, q.Config.Filters)
}

// LeavesOut refuses a member that lacks filters whose records are in a stream that it reads. The advised command keeps the
// filters in waiting, whose records are in other streams. withStream says that the name alone does not identify the consumer.
func LeavesOut(q *wire.Consume, lacking, waiting []string, stream string, withStream bool) error {
	command := "tidewire consumer edit " + prose.QuoteArg(q.Consumer)
	if withStream {
		command += " --stream " + prose.QuoteArg(stream)
	}
	for _, f := range slices.Concat(q.Config.Filters, waiting) {
		command += " --filter " + prose.QuoteArg(f)
	}
	return Exists(q.Consumer, "consumer %q also reads %q in stream %q, and a member with only %q would skip those records: "+
		"pass all its filters, choose another name, or change them with `%s`",
		q.Consumer, lacking, stream, q.Config.Filters, command)
}

// TooManyFilters refuses a member whose filters do not fit beside those that the consumer keeps.
func TooManyFilters(name string, count int) error {
	return Exists(name, "consumer %q would have %d filters, limit %d: remove some with `tidewire consumer edit`",
		name, count, wire.MaxStreamSubjects)
}

// InUse refuses filters that do not fit those of a member.
func InUse(q *wire.Consume, member string, filters []string) error {
	return Exists(q.Consumer, "client %s uses consumer %q with the filter %q, not %q: stop it first, or choose another name",
		member, q.Consumer, filters, q.Config.Filters)
}

// WouldChange refuses to create a consumer that exists with other settings.
func WouldChange(name, changes string) error {
	return Exists(name, "consumer %q exists, and this would change %s: "+
		"choose another name, or change it with `tidewire consumer edit`", name, changes)
}

// Kafka refuses to update a Kafka group.
func Kafka(name string) error {
	return Exists(name, "consumer %q is a Kafka group, whose clients have its settings", name)
}

// OfNATS refuses to change the consumer of a NATS client.
func OfNATS(name, changes string) error {
	return Exists(name, "NATS clients have made consumer %q, and this would change %s: "+
		"update it with a NATS client, or choose another name", name, changes)
}

// MayExist refuses a new consumer while a stream does not answer that may have a copy of it.
func MayExist(name string, in *catalog.Stream) error {
	return Undecided("consumer %q is new in stream %q, and may exist in another stream that does not answer: "+
		"`tidewire why` shows an administrator which", name, in.Name)
}

// MayMerge refuses new subjects while a stream does not answer.
func MayMerge(st *catalog.Stream) error {
	return Undecided("the new subjects of stream %q could merge two consumers with one name, and a stream that may have "+
		"one does not answer: `tidewire why` shows an administrator which", st.Name)
}

// Elsewhere refuses to move or pause a consumer whose clients use another cluster. The next copy would undo that.
func Elsewhere(st *catalog.Stream, c *api.ConsumerChange) error {
	if c.Remove || st.FromBackup() {
		return nil
	}
	return st.RefusesConsumers()
}

// FilterChanged has a client join again.
func FilterChanged(consumer string) error {
	return &wire.Error{Code: wire.CodeFenced, Bits: wire.ErrorRetriable, Message: fmt.Sprintf("consumer %q has got another filter: consume again", consumer)}
}

var kindNames = map[wire.ConsumerKind]string{wire.KindPositions: "a consumer group", wire.KindQueue: "a queue"}
