package admin

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/diagnose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// This file filters the reports of the nodes for one viewer. It is an allow list: a field that it does not name reaches
// no finding, and a kind of failure that it does not name is visible only to a viewer that may see all clients.

// facts returns what the viewer may know of a node.
func (v *viewer) facts(n diagnose.NodeFacts) diagnose.NodeFacts {
	out := diagnose.NodeFacts{
		Port:           n.Port,
		DialError:      n.DialError,
		GivenUp:        n.GivenUp,
		Revoked:        n.Revoked,
		Joined:         n.Joined,
		Clock:          n.Clock,
		Reaches:        n.Reaches,
		Hears:          n.Hears,
		Starting:       n.Starting,
		Stopping:       n.Stopping,
		DiskHangs:      n.DiskHangs,
		DiskFloor:      n.DiskFloor,
		DiskSpare:      n.DiskSpare,
		Freeing:        n.Freeing,
		NoInodes:       n.NoInodes,
		Certificates:   n.Certificates,
		Restarts:       n.Restarts,
		MoreDamaged:    n.MoreDamaged,
		Budgets:        n.Budgets,
		Beat:           n.Beat,
		Lateness:       n.Lateness,
		Pauses:         n.Pauses,
		RoundTrips:     n.RoundTrips,
		CatalogUnheard: n.CatalogUnheard,
		ForecastsLags:  n.ForecastsLags,
		Hosts:          n.Hosts,
		Stored:         n.Stored, // findings compare these, and never show them

		Load:        diagnose.ConnectionLoad{Open: n.Load.Open, Limit: n.Load.Limit},
		Unmoved:     v.storeError(n.Unmoved),
		Unread:      v.storeError(n.Unread),
		Traffic:     maps.Clone(n.Traffic),
		Damaged:     filter(n.Damaged, func(d diagnose.Damage) bool { return !v.hides(d.Stream) }),
		Credentials: filter(n.Credentials, func(c diagnose.Credential) bool { return v.seesUser(c.User) }),
		Reached:     filter(n.Reached, v.seesQuota),
		KafkaGroups: filter(n.KafkaGroups, v.seesKafkaGroup),
	}
	for _, issuer := range n.Issuers {
		issuer.Problem = v.storeError(issuer.Problem)
		out.Issuers = append(out.Issuers, issuer)
	}
	if v.seesAllClients {
		out.Load = n.Load
		out.Publishers = n.Publishers
	}
	maps.DeleteFunc(out.Traffic, func(stream string, _ diagnose.Traffic) bool { return v.hides(stream) })
	for _, m := range n.MustLead {
		if v.hides(m.Stream) {
			m = diagnose.MustLead{} // it still keeps the node from stopping
		}
		out.MustLead = append(out.MustLead, m)
	}
	for _, f := range filter(n.Failures, v.seesFailure) {
		if !v.seesFailureText(&f) {
			f.Words = ""
		}
		out.Failures = append(out.Failures, f)
	}
	return out
}

// storeError returns an error text of object storage, or a placeholder if the viewer may not see all streams. The text
// may name any stream.
func (v *viewer) storeError(text string) string {
	if text != "" && !v.seesAllStreams() {
		return hiddenErrorText
	}
	return text
}

// hiddenErrorText replaces an error that may name a hidden stream.
const hiddenErrorText = "only a user who may see all streams gets it"

func (v *viewer) seesAllStreams() bool {
	return len(filter(v.catalog.Living(), v.sees)) == len(v.catalog.Living())
}

func (v *viewer) seesQuota(r diagnose.Reached) bool {
	return v.seesAllClients || auth.Holds(auth.Holders(v.catalog.CurrentAccess().Rules, r.Who), v.user)
}

func (v *viewer) seesKafkaGroup(g diagnose.KafkaGroup) bool {
	return !slices.ContainsFunc(g.Streams, func(id uint64) bool { return !v.seesConsumer(v.catalog.Streams[id], g.Name) })
}

func (v *viewer) seesFailure(f diagnose.Failure) bool {
	st := v.catalog.Streams[f.Stream]
	switch f.Kind {
	case diagnose.Exhausted, diagnose.PeerFailed, diagnose.LinkLost, diagnose.JoinsAsNew, diagnose.FullScrape:
		return true
	case diagnose.Refused, diagnose.ShortLived, diagnose.ReaderLags, diagnose.PartialScrape:
		createdSince := f.Topic != "" && v.catalog.Stream(f.Topic) != nil
		return v.seesUser(f.User) && !createdSince
	case diagnose.Deduplicated, diagnose.Conflict, diagnose.PublishDropped, diagnose.Throttled, diagnose.Matched,
		diagnose.Unmatched:
		return v.seesStream(st)
	case diagnose.Background: // its stream may be purged
		return v.seesAllClients || v.seesStream(st)
	case diagnose.Redelivered, diagnose.DeadLettered, diagnose.Dropped, diagnose.Rebalanced, diagnose.AckLimit,
		diagnose.Rewound:
		if f.Stream != 0 {
			return v.seesConsumer(st, f.Consumer)
		}
	}
	return v.seesAllClients
}

// seesFailureText reports whether a viewer who sees a failure also gets its text.
func (v *viewer) seesFailureText(f *diagnose.Failure) bool {
	if f.Filters != nil { // it may quote a record
		return v.mayReadFilters(f.Filters)
	}
	// The reason for a Kafka refusal is written for operators, and may name other users.
	forOperators := f.Code != "" && f.Code != diagnose.OffsetOutOfRange && f.Topic == ""
	return v.seesAllClients || !forOperators
}

// activity returns what the viewer may know of the work of the nodes.
func (v *viewer) activity(all []*adminv1.NodeActivity) (shown []*adminv1.NodeActivity) {
	for _, n := range all {
		out := &adminv1.NodeActivity{
			Node:             n.Node,
			Connections:      n.Connections,
			PublishedRecords: n.PublishedRecords,
			StoredBytes:      n.StoredBytes,
			Sync:             n.Sync,
			WriteAge:         n.WriteAge,
			PublishMemory:    n.PublishMemory,
			DiskFull:         n.DiskFull,
			FullAfter:        n.FullAfter,
			ClockDistrusted:  n.ClockDistrusted,
			CatalogOlder:     n.CatalogOlder,
			SegmentBytes:     n.SegmentBytes,

			DiskForecast:      v.diskForecast(n.DiskForecast),
			SizeLimits:        filter(n.SizeLimits, func(l *adminv1.SizeLimit) bool { return !v.hides(l.Stream) }),
			ConsumerForecasts: filter(n.ConsumerForecasts, v.seesForecast),
		}
		if !v.hides(n.FillingStream) {
			out.FillingStream = n.FillingStream
		}
		if !v.hides(n.LargestStream) {
			out.LargestStream = n.LargestStream
			out.LargestBytes = n.LargestBytes
		}
		shown = append(shown, out)
	}
	return shown
}

func (v *viewer) seesActivity(st *adminv1.StreamActivity) bool { return !v.hides(st.Name) }

func (v *viewer) diskForecast(d *adminv1.DiskForecast) *adminv1.DiskForecast {
	d = proto.CloneOf(d)
	if d != nil && v.hides(d.Stream) {
		d.Stream = ""
	}
	return d
}

// filter returns a new slice with the allowed elements.
func filter[T any](all []T, allowed func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(one T) bool { return !allowed(one) })
}
