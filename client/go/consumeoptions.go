package client

import (
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// ConsumerOption is an option of Client.Consumer: FromNext, FromTime, ManualCommit and others.
type ConsumerOption interface{ consumer(*consumeConfig) }

// QueueOption is an option of Client.Queue: AckWait, MaxDeliveries, DeadLetter and others.
type QueueOption interface{ queue(*consumeConfig) }

// MemberOption is an option of both Client.Consumer and Client.Queue.
type MemberOption interface {
	ConsumerOption
	QueueOption
}

// consumeConfig collects the options of Client.Consumer and Client.Queue.
type consumeConfig struct {
	settings         wire.ConsumerConfig
	given            wire.SettingBits // the settings that options have set
	start            wire.Start
	session          time.Duration
	rebalanceTimeout time.Duration
	window           int
	fixedWindow      bool // Window or Prefetch was given, so the window does not grow
	prefetch         bool // the option was Prefetch
	manual           bool // ManualCommit
	recordTimeout    time.Duration
	maxInFlight      int
	onDemand         bool
	joinAll          bool
	join             wire.Join
	rebalance        rebalanceFuncs
}

func (s Start) consumer(c *consumeConfig) { c.start = s.at }
func (s Start) queue(c *consumeConfig)    { c.start = s.at }

type consumerFunc func(*consumeConfig)

func (f consumerFunc) consumer(c *consumeConfig) { f(c) }

type queueFunc func(*consumeConfig)

func (f queueFunc) queue(c *consumeConfig) { f(c) }

type memberFunc func(*consumeConfig)

func (f memberFunc) consumer(c *consumeConfig) { f(c) }
func (f memberFunc) queue(c *consumeConfig)    { f(c) }

// ManualCommit makes only Consumer.CommitRecords and CommitAll commit. An application needs this if it still works on
// records after its loop has asked for the next one, for example in other goroutines.
func ManualCommit() ConsumerOption { return consumerFunc(func(c *consumeConfig) { c.manual = true }) }

// RecordTimeout sets how long the application may work on one record before its loop asks for the next one. After that
// it leaves the consumer, so that other applications get its partitions and this record. The iteration then ends with
// ErrNotHeld. By default an application that hangs keeps its partitions.
func RecordTimeout(d time.Duration) ConsumerOption {
	return consumerFunc(func(c *consumeConfig) { c.recordTimeout = d })
}

// SessionTime sets how long the cluster waits for an application that it does not hear from, before others get its
// records. Default 10 s, at least 3 s. If an application ends, or its connection, others get the records at once.
func SessionTime(d time.Duration) MemberOption {
	return memberFunc(func(c *consumeConfig) { c.session = d })
}

// RebalanceTimeout sets how long the application may take to finish and commit its records of a partition for which
// another member waits. After that, the other member gets them too. Default, and with 0: the SessionTime. With
// ManualCommit, a partition whose last record is not committed waits for all of this time.
func RebalanceTimeout(d time.Duration) ConsumerOption {
	return consumerFunc(func(c *consumeConfig) { c.rebalanceTimeout = d })
}

// Prefetch sets how many bytes of records the nodes may send before the application has taken them, over all partitions.
// Each node can exceed its part by one batch. Paused partitions can hold as much again. Default 4 MiB, which grows up to
// 16 MiB while the round trip limits the application.
func Prefetch(bytes int) MemberOption {
	return memberFunc(func(c *consumeConfig) {
		c.window = bytes
		c.fixedWindow = true
		c.prefetch = true
	})
}

// ExpireAfter makes the cluster forget the consumer or queue when no application has used it for this time. By default
// it never does.
func ExpireAfter(d time.Duration) MemberOption {
	return memberFunc(func(c *consumeConfig) {
		c.settings.Expire = d
		c.given |= wire.SettingExpire
	})
}

// MoreFilters adds filters to the one that Client.Consumer or Client.Queue gets. A record that matches several of them
// is delivered once. The order does not matter. A member with further filters adds them for all members, so the others get
// those records too, in the streams that they read.
func MoreFilters(filters ...string) MemberOption {
	return memberFunc(func(c *consumeConfig) { c.settings.Filters = append(c.settings.Filters, filters...) })
}

// JoinAll makes Client.Consumer and Client.Queue wait until the leaders of all partitions have accepted the
// application. All of them then have the consumer with its settings. By default the calls return after the first
// leader, and the client joins the others in the background.
func JoinAll() MemberOption { return memberFunc(func(c *consumeConfig) { c.joinAll = true }) }

// AsStored keeps Client.Consumer and Client.Queue from changing the consumer: if it has other filters, the member gets
// ErrConsumerExists. They still create it in streams that lack it. It excludes settings such as AckWait.
func AsStored() MemberOption { return memberFunc(func(c *consumeConfig) { c.join = wire.JoinAdded }) }

// AckWait sets how long a worker may take for a record. Then another worker gets it. Default 30 s. Delivery.Extend
// gives more time for one record. A record may wait in the client for up to a quarter of this time before the
// application gets it.
func AckWait(d time.Duration) QueueOption {
	return queueFunc(func(c *consumeConfig) {
		c.settings.AckWait = d
		c.given |= wire.SettingAckWait
	})
}

// MaxDeliveries sets how often the queue tries a record. After that it becomes a failed job or a dead letter. By default
// the queue tries for ever.
func MaxDeliveries(n int) QueueOption {
	return queueFunc(func(c *consumeConfig) {
		c.settings.MaxDeliveries = uint32(min(max(n, 0), math.MaxUint32))
		c.given |= wire.SettingMaxDeliveries
	})
}

// Backoff sets how long the queue waits after the first, second and each later failure of a record, before it delivers
// the record again. The last delay repeats. Default 1 s.
func Backoff(delays ...time.Duration) QueueOption {
	return queueFunc(func(c *consumeConfig) {
		c.settings.Backoff = delays
		c.given |= wire.SettingBackoff
	})
}

// DeadLetter sets the subject under which the queue publishes records that were rejected or failed too often. Headers
// say where the record came from and why it failed. A stream must capture the subject. Without DeadLetter the queue
// keeps these records as failed jobs.
func DeadLetter(subject string) QueueOption {
	return queueFunc(func(c *consumeConfig) {
		c.settings.DeadLetter = subject
		c.given |= wire.SettingDeadLetter
	})
}

// MaxInFlight limits how many records of one partition the application may have at a time without an answer. Default
// 4096. The client begins with one and asks for more as long as the application takes them quickly, so slow
// applications do not keep records from others.
func MaxInFlight(n int) QueueOption { return queueFunc(func(c *consumeConfig) { c.maxInFlight = n }) }

// OnDemand makes the queue send only the records that Fetch, All or Each ask for, and none ahead. So no record waits in
// an application that does other things. The queue delivers faster without it.
func OnDemand() QueueOption { return queueFunc(func(c *consumeConfig) { c.onDemand = true }) }

// minSession allows for three pings, of which two may be late.
const minSession = 3 * time.Second

func (c *consumeConfig) validate(kind wire.ConsumerKind) error {
	var errs []error
	check := func(ok bool, format string, args ...any) {
		if !ok {
			errs = append(errs, fmt.Errorf("tidewire: "+format, args...))
		}
	}
	s := &c.settings
	inRange := func(d time.Duration) bool { return d >= 0 && d.Milliseconds() <= math.MaxUint32 }
	check(c.start.From != wire.FromLast || c.start.Value <= 1,
		"FromLastN(%d): a consumer begins with the last record of each partition, or with another Start", c.start.Value)
	check(c.session >= minSession && inRange(c.session), "SessionTime: %v is below %v or too long", c.session, minSession)
	handoverInRange := c.rebalanceTimeout >= time.Second && inRange(c.rebalanceTimeout)
	check(c.rebalanceTimeout == 0 || handoverInRange, "RebalanceTimeout: %v is below 1s or too long", c.rebalanceTimeout)
	check(!c.prefetch || c.window > 0, "Prefetch: %d bytes: it must be at least 1", c.window)
	check(len(s.Filters) <= wire.MaxStreamSubjects, "MoreFilters: %d filters, limit %d",
		len(s.Filters), wire.MaxStreamSubjects)
	check(c.join == wire.JoinDeclare || c.given == 0, "AsStored: it changes no setting, so leave the settings out")
	check(inRange(s.Expire), "ExpireAfter: %v is out of range", s.Expire)
	if kind == wire.KindQueue {
		check(inRange(s.AckWait), "AckWait: %v is out of range", s.AckWait)
		check(len(s.Backoff) <= wire.MaxBackoff, "Backoff: %d delays, limit %d", len(s.Backoff), wire.MaxBackoff)
		for _, d := range s.Backoff {
			check(inRange(d), "Backoff: %v is out of range", d)
		}
		check(s.DeadLetter == "" || wire.ValidSubject(s.DeadLetter) == nil, "DeadLetter: %q is no subject", s.DeadLetter)
		check(c.maxInFlight > 0 && c.maxInFlight <= math.MaxInt32, "MaxInFlight: %d is out of range", c.maxInFlight)
	}
	if c.start.From == wire.FromLast {
		c.start.Value = 0
	}
	return errors.Join(errs...)
}
