package consumers

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/internal/text/units"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// none is the value of a flag that turns its setting off.
const none = "none"

// setting is a setting of a consumer, other than its filters.
type setting struct {
	flag, usage string
	ofQueue     bool                                                    // only a queue has the setting
	isSwitch    bool                                                    // the flag needs no value
	parse       func(text string, into *adminv1.ConsumerSettings) error // not called for none, which leaves the zero value
	text        func(*adminv1.ConsumerSettings) string                  // formats the value that is in effect
}

// path returns the name of the setting in an update mask.
func (s *setting) path() string { return strings.ReplaceAll(s.flag, "-", "_") }

var settings = []setting{
	{
		flag:    "ack-wait",
		ofQueue: true,
		usage:   "a queue redelivers a job that has no ack after this `DURATION`; default " + prose.Duration(consumers.DefaultAckWait),
		parse: func(text string, into *adminv1.ConsumerSettings) (err error) {
			into.AckWait, err = parseDuration(text)
			return err
		},
		text: func(s *adminv1.ConsumerSettings) string {
			return durationText(s.AckWait, prose.Duration(consumers.DefaultAckWait))
		},
	},
	{
		flag:    "max-deliveries",
		ofQueue: true,
		usage:   "a queue gives a job up after `N` failed deliveries; default none",
		parse: func(text string, into *adminv1.ConsumerSettings) error {
			n, err := units.ParseCount(text)
			if n > math.MaxUint32 {
				return fmt.Errorf("%s is above %d", text, uint32(math.MaxUint32))
			}
			into.MaxDeliveries = uint32(n)
			return err
		},
		text: func(s *adminv1.ConsumerSettings) string {
			if s.MaxDeliveries == 0 {
				return none
			}
			return prose.Count(s.MaxDeliveries)
		},
	},
	{
		flag:    "backoff",
		ofQueue: true,
		usage: "a queue's `DELAYS` after failures, such as 1s,1m; the last one repeats; default " +
			prose.Duration(consumers.DefaultBackoff),
		parse: func(text string, into *adminv1.ConsumerSettings) error {
			for one := range strings.SplitSeq(text, ",") {
				delay, err := parseDuration(one)
				if err != nil {
					return err
				}
				into.Backoff = append(into.Backoff, delay)
			}
			return nil
		},
		text: func(s *adminv1.ConsumerSettings) string {
			if len(s.Backoff) == 0 {
				return prose.Duration(consumers.DefaultBackoff)
			}
			var delays []string
			for _, d := range s.Backoff {
				delays = append(delays, durationText(d, "0s"))
			}
			return strings.Join(delays, ",")
		},
	},
	{
		flag:    "dead-letter",
		ofQueue: true,
		usage:   "a queue publishes its dead letters to this `SUBJECT`; default none, which keeps failed jobs",
		parse: func(text string, into *adminv1.ConsumerSettings) error {
			into.DeadLetter = text
			return wire.ValidSubject(text)
		},
		text: func(s *adminv1.ConsumerSettings) string {
			if s.DeadLetter == "" {
				return none
			}
			return s.DeadLetter
		},
	},
	{
		flag:     "discard-failed",
		ofQueue:  true,
		isSwitch: true,
		usage:    "a queue without --dead-letter drops a job that fails for good, instead of keeping it",
		parse: func(text string, into *adminv1.ConsumerSettings) (err error) {
			into.DiscardFailed, err = strconv.ParseBool(text)
			return err
		},
		text: func(s *adminv1.ConsumerSettings) string { return strconv.FormatBool(s.DiscardFailed) },
	},
	{
		flag:  "expire",
		usage: "remove the consumer after this `DURATION` without members; default none",
		parse: func(text string, into *adminv1.ConsumerSettings) (err error) {
			into.Expire, err = parseDuration(text)
			return err
		},
		text: func(s *adminv1.ConsumerSettings) string { return durationText(s.Expire, none) },
	},
}

func addSettingFlags(c *cobra.Command) {
	for _, s := range settings {
		if s.isSwitch {
			c.Flags().Bool(s.flag, false, s.usage)
		} else {
			c.Flags().String(s.flag, "", s.usage)
		}
	}
}

// givenSettings returns the settings that the flags of c give, and their paths in an update mask.
func givenSettings(c *cobra.Command, isQueue bool) (given *adminv1.ConsumerSettings, paths []string, err error) {
	given = new(adminv1.ConsumerSettings)
	for _, s := range settings {
		f := c.Flags().Lookup(s.flag)
		if !f.Changed {
			continue
		}
		if s.ofQueue && !isQueue {
			return nil, nil, fmt.Errorf("--%s is for a queue, and this is a consumer group", s.flag)
		}
		paths = append(paths, s.path())
		if f.Value.String() == none {
			continue
		}
		if err := s.parse(f.Value.String(), given); err != nil {
			return nil, nil, fmt.Errorf("--%s %w", s.flag, err)
		}
	}
	return given, paths, nil
}

// settingsOf returns the settings that a consumer has.
func settingsOf(c *adminv1.Consumer) *adminv1.ConsumerSettings {
	q := c.GetQueue()
	return &adminv1.ConsumerSettings{
		Filters:       sortedSet(c.Filters),
		Expire:        c.Expire,
		AckWait:       q.GetAckWait(),
		MaxDeliveries: q.GetMaxDeliveries(),
		Backoff:       q.GetBackoff(),
		DeadLetter:    q.GetDeadLetter(),
		DiscardFailed: q.GetDiscardFailed(),
	}
}

// checkFilters returns an error unless the values of a flag are filters.
func checkFilters(a *cli.App, flag string, filters []string) error {
	for _, f := range filters {
		if err := wire.ValidFilter(f); err != nil {
			return err
		}
		a.WarnOfComma(f, "repeat --"+flag)
	}
	return nil
}

func sortedSet(filters []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(filters)))
}

func parseDuration(text string) (*durationpb.Duration, error) {
	d, err := units.ParseDuration(text)
	return durationpb.New(d), err
}

func durationText(d *durationpb.Duration, ifZero string) string {
	if d.AsDuration() == 0 {
		return ifZero
	}
	return prose.Duration(d.AsDuration())
}
