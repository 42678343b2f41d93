package recorder

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/streamsettings"
	"github.com/tidewire/tidewire/internal/text/units"
	"github.com/tidewire/tidewire/internal/timeline"
)

// streamEvents returns the events for the streams that were created, changed, deleted or purged between two states.
func streamEvents(before, after *catalog.State) (all []timeline.Event) {
	if before.MapVersion == after.MapVersion {
		return nil
	}
	add := func(st *catalog.Stream, e timeline.Event) {
		e.Name = st.Name
		e.Streams = []timeline.Stream{streamOf(st)}
		all = append(all, e)
	}
	if len(after.Streams) < len(before.Streams) {
		for id, was := range before.Streams {
			if after.Streams[id] == nil {
				add(was, timeline.Event{Kind: timeline.StreamPurged})
			}
		}
	}
	candidates := maps.Values(after.Streams)
	if len(after.Streams) > len(before.Streams) { // a creation changes no deleted stream
		candidates = slices.Values(after.ChangedStreams(before))
	}
	for is := range candidates {
		id := is.ID
		switch was := before.Streams[id]; {
		case was == is:
		case was == nil:
			add(is, timeline.Event{Kind: timeline.StreamCreated, Changes: timeline.Differences(nil, valuesOfStream(is))})
		case was.Deleted == 0 && is.Deleted != 0:
			add(is, timeline.Event{
				Kind: timeline.StreamDeleted,
				Undo: []string{"stream", "undelete", "--id", fmt.Sprint(id)},
			})
		case was.Deleted != 0 && is.Deleted == 0:
			add(is, timeline.Event{Kind: timeline.StreamUndeleted})
		default:
			if changes := changesOfStream(was, is); len(changes) > 0 {
				add(is, timeline.Event{Kind: timeline.StreamChanged, Changes: changes, Undo: undoOfStream(was, is)})
			}
			for i := range min(len(was.Partitions), len(is.Partitions)) {
				if was.Partitions[i].Generation != is.Partitions[i].Generation {
					add(is, timeline.Event{Kind: timeline.PartitionRecovered, Detail: fmt.Sprintf("(number %d)", i)})
				}
			}
		}
	}
	return all
}

// valuesOfStream returns the settings of a stream as text, including those of Kafka and NATS clients.
func valuesOfStream(st *catalog.Stream) map[string]string {
	values := map[string]string{
		"subjects":  strings.Join(st.Subjects, " "),
		"restoring": switchValue(st.FromBackup()),
		"read_only": switchValue(st.ReadOnly != nil),
		"mirror":    switchValue(st.Mirror != nil && !st.Standby()),
		"standby":   switchValue(st.Standby()),
	}
	settings := api.SettingsOf(st)
	for _, s := range streamsettings.All {
		values[s.Key] = valueOf(s.Unit, s.Get(settings))
	}
	for name, value := range streamnotes.Kafka(st.Notes) {
		values["kafka."+name] = value
	}
	rules := streamrules.RulesOf(st)
	values["nats.retention"] = rules.Policy
	values["nats.discard"] = rules.Discard
	values["nats.max_msgs_per_subject"] = numberValue(max(rules.MaxPer, 0))
	return values
}

// valueOf formats a setting in its unit. 0 means not set, and gives "".
func valueOf(unit streamsettings.Unit, n uint64) string {
	switch {
	case n == 0:
		return ""
	case unit == streamsettings.Bytes:
		return units.BytesText(int64(n))
	case unit == streamsettings.Duration:
		return units.DurationText(time.Duration(n))
	case unit == streamsettings.Switch:
		return switchValue(true)
	}
	return fmt.Sprint(n)
}

// undoOfStream returns the command that restores the earlier subjects and settings of a stream. It returns nil if there is
// nothing to restore, or if restoring one of the settings is not harmless.
func undoOfStream(was, is *catalog.Stream) []string {
	var flags []string
	old, now := api.SettingsOf(was), api.SettingsOf(is)
	for _, s := range streamsettings.All {
		back, from := s.Get(old), s.Get(now)
		if back == from {
			continue
		}
		if !s.Harmless(from, back) {
			return nil
		}
		none := "0"
		if s.Unit == streamsettings.Duration {
			none = "none"
		}
		flags = append(flags, "--"+s.Flag(), cmp.Or(valueOf(s.Unit, back), none))
	}
	for _, f := range was.Subjects {
		if !slices.Contains(is.Subjects, f) {
			flags = append(flags, "--add-subject", f)
		}
	}
	for _, f := range is.Subjects {
		if !slices.Contains(was.Subjects, f) {
			flags = append(flags, "--remove-subject", f)
		}
	}
	if flags == nil {
		return nil
	}
	return append([]string{"stream", "edit", is.Name}, flags...)
}
