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
		// Each viewer gets these fields as they are. diagnose.NodeFacts describes them in full.
		Port:           n.Port,
		DialError:      n.DialError,
		GivenUp:        n.GivenUp, // a recovery has abandoned the node
		Revoked:        n.Revoked,
		Joined:         n.Joined,
		Clock:          n.Clock,
		Reaches:        n.Reaches, // IDs of the nodes to which it is connected
		Hears:          n.Hears,   // IDs of the nodes from which it has just heard
		Starting:       n.Starting,
		Stopping:       n.Stopping,
		DiskHangs:      n.DiskHangs,
		DiskFloor:      n.DiskFloor,
		DiskSpare:      n.DiskSpare,
		Freeing:        n.Freeing, // it has just removed a replica
		NoInodes:       n.NoInodes,
		Certificates:   n.Certificates,
		Restarts:       n.Restarts,
		MoreDamaged:    n.MoreDamaged, // only a count of corrupt ranges
		Budgets:        n.Budgets,
		Beat:           n.Beat, // measurements of its health
		Lateness:       n.Lateness,
		Pauses:         n.Pauses,
		RoundTrips:     n.RoundTrips,
		CatalogUnheard: n.CatalogUnheard, // IDs of nodes
		ForecastsLags:  n.ForecastsLags,
		Hosts:          n.Hosts,  // IP addresses of its clients
		Stored:         n.Stored, // bytes of each replica; findings compare these, and never show them

		// These fields can reveal streams, consumers or other users, so they are filtered here or below.
		Load:        diagnose.ConnectionLoad{Open: n.Load.Open, Limit: n.Load.Limit},
		Unmoved:     v.redactError(n.Unmoved), // the error of a write to object storage
		Unread:      v.redactError(n.Unread),  // the error of a read from object storage
		Traffic:     maps.Clone(n.Traffic),
		Damaged:     filter(n.Damaged, func(d diagnose.Damage) bool { return !v.hides(d.Stream) }),
		Credentials: filter(n.Credentials, func(c diagnose.Credential) bool { return v.seesUser(c.User) }),
		Reached:     filter(n.Reached, v.seesQuota), // the quotas that clients have reached
		KafkaGroups: filter(n.KafkaGroups, v.seesKafkaGroup),
	}
	for _, issuer := range n.Issuers {
		issuer.Problem = v.redactError(issuer.Problem)
		out.Issuers = append(out.Issuers, issuer)
	}
	if v.seesAllClients {
		out.Load = n.Load
		out.Publishers = n.Publishers
	}
	maps.DeleteFunc(out.Traffic, func(stream string, _ diagnose.Traffic) bool { return v.hides(stream) })
	for _, m := range n.MustLead {
		if v.hides(m.Stream) {
			m = diagnose.MustLead{} // drop the details but keep the entry, which keeps the node from stopping
		}
		out.MustLead = append(out.MustLead, m)
	}
	for _, f := range filter(n.Failures, v.seesFailure) {
		if !v.seesFailureText(&f) {
			f.Words = "" // the failure's text
		}
		out.Failures = append(out.Failures, f)
	}
	return out
}

// redactError returns the text of an error, or a placeholder if the viewer may not see all streams. It is for errors
// of object storage and of OIDC issuers. Their text is free-form, and one of object storage may name any stream.
func (v *viewer) redactError(text string) string {
	if text != "" && !v.seesAllStreams() {
		return hiddenErrorText
	}
	return text
}

// hiddenErrorText is shown in place of an error that may name a hidden stream. Its "it" means that error.
const hiddenErrorText = "only a user who may see all streams gets it"

func (v *viewer) seesAllStreams() bool {
	return len(filter(v.catalog.Living(), v.sees)) == len(v.catalog.Living())
}

// seesQuota reports whether the viewer may know that a quota was reached. Unless it may see all clients, the quota must
// apply to its own user, directly or through a role.
func (v *viewer) seesQuota(r diagnose.Reached) bool {
	return v.seesAllClients || auth.Holds(auth.Holders(v.catalog.CurrentAccess().Rules, r.Who), v.user)
}

// seesKafkaGroup reports whether the viewer may see the group in each of the group's streams.
func (v *viewer) seesKafkaGroup(g diagnose.KafkaGroup) bool {
	return !slices.ContainsFunc(g.Streams, func(id uint64) bool {
		return !v.seesConsumer(v.catalog.Streams[id], g.Name)
	})
}

// seesFailure reports whether the viewer may know of a failure. That depends on what the failure concerns: a node, a
// user, a stream or a consumer.
func (v *viewer) seesFailure(f diagnose.Failure) bool {
	st := v.catalog.Streams[f.Stream]
	switch f.Kind {
	case diagnose.Exhausted, diagnose.PeerFailed, diagnose.LinkLost, diagnose.JoinsAsNew, diagnose.FullScrape:
		return true // these concern a node
	case diagnose.Refused, diagnose.ShortLived, diagnose.ReaderLags, diagnose.PartialScrape:
		// Topic is set if a Kafka client has asked for a missing topic. Once that topic exists, the failure is out of
		// date, and its finding would advise creating the topic.
		topicExistsNow := f.Topic != "" && v.catalog.Stream(f.Topic) != nil
		return v.seesUser(f.User) && !topicExistsNow
	case diagnose.Deduplicated, diagnose.Conflict, diagnose.PublishDropped, diagnose.Throttled, diagnose.Matched,
		diagnose.Unmatched:
		return v.seesStream(st)
	case diagnose.Background:
		// If the stream was purged since, no ACL covers it, and only a viewer that may see all clients gets the failure.
		if st != nil {
			return v.sees(st)
		}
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
	if f.Filters != nil { // the text may quote a record that matches these filters
		return v.mayReadFilters(f.Filters)
	}
	// Only a Kafka refusal has a Code. Its text is written for operators and may name other users, with two exceptions.
	// The text of OffsetOutOfRange concerns only a stream that the client may read. If Topic is set, the text names
	// only the missing topic that the client has asked for.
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
