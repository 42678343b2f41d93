package examine

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/text/prose"
)

const (
	topStreams   = "streams"
	topConsumers = "consumers"
	topNodes     = "nodes"

	byRate = "rate"
	byLag  = "lag"
	byName = "name"
)

var topTables = []string{topStreams, topConsumers, topNodes}

// topJSON is what top shows, as --json prints it.
type topJSON struct {
	Time      time.Time         `json:"time" doc:"when the node answered, by its clock"`
	State     string            `json:"state" doc:"the state of the cluster, in a line"`
	Streams   []topStreamJSON   `json:"streams" doc:"all streams, in the order of --sort"`
	Consumers []topConsumerJSON `json:"consumers" doc:"all consumers, in the order of --sort"`
	Nodes     []topNodeJSON     `json:"nodes" doc:"all nodes, in the order of --sort"`
}

type topStreamJSON struct {
	Name          string   `json:"name" doc:"name of the stream"`
	Rate          float64  `json:"records_per_s" doc:"records a second that clients publish"`
	ByteRate      float64  `json:"bytes_per_s" doc:"bytes a second that clients publish"`
	Ack           float64  `json:"ack_s" doc:"mean seconds from the arrival of a batch to its acknowledgement; 0 if nothing was published"`
	Records       uint64   `json:"records" doc:"records that the stream has"`
	AtMost        bool     `json:"records_at_most,omitempty" doc:"records is an upper limit: some may be compacted, erased, expired or lost"`
	Bytes         uint64   `json:"bytes" doc:"size of one replica on disk"`
	Subscriptions uint32   `json:"subscriptions" doc:"subscriptions that read the stream"`
	Consumers     int      `json:"consumers" doc:"consumers that read the stream"`
	Lag           float64  `json:"lag_s" doc:"lag_s of its slowest consumer"`
	Trouble       []string `json:"trouble" doc:"kinds of the problems and warnings that tidewire why finds, the most serious first"`
}

type topConsumerJSON struct {
	Name    string   `json:"name" doc:"name of the consumer"`
	Kind    string   `json:"kind" doc:"positions (a consumer group) or queue"`
	Streams []string `json:"streams" doc:"the streams that it reads"`
	Members int      `json:"members" doc:"clients that use it"`
	Paused  bool     `json:"paused,omitempty" doc:"it is paused, so its members get no records"`
	Rate    float64  `json:"records_per_s" doc:"records per second that it commits, acks, dead-letters or drops, including those that its filters skip"`
	Left    uint64   `json:"left" doc:"lag in records"`
	AtMost  bool     `json:"left_at_most,omitempty" doc:"left is an upper limit"`
	Silent  bool     `json:"unanswered,omitempty" doc:"none of its partitions answers, so its members, rate and lag are not known"`
	Lag     float64  `json:"lag_s" doc:"seconds since the broker received the oldest of them; 0 if there is none"`
	Trouble []string `json:"trouble" doc:"as for streams"`
}

type topNodeJSON struct {
	ID          uint64   `json:"id" doc:"number of the node"`
	Address     string   `json:"address" doc:"address of the node"`
	Reachable   bool     `json:"reachable" doc:"the node answers; otherwise the numbers below are 0"`
	Leads       uint32   `json:"leads" doc:"partitions that it leads"`
	Connections uint64   `json:"connections" doc:"open connections of clients"`
	Rate        float64  `json:"records_per_s" doc:"records a second that clients publish to the partitions that it leads"`
	Stored      float64  `json:"stored_bytes_per_s" doc:"bytes a second that it stores, in all its replicas"`
	Sync        float64  `json:"sync_s" doc:"median seconds of its latest syncs; 0 if there were too few lately"`
	Lag         uint64   `json:"lag" doc:"records that its replicas lack"`
	Free        uint64   `json:"free_bytes" doc:"free space on its disk"`
	Trouble     []string `json:"trouble" doc:"as for streams"`
}

// topOf builds the tables of top, sorted by order. Rows that tie stay sorted by name.
func topOf(s *clusterView, order string) *topJSON {
	r := s.report
	kinds := make(map[string][]string)
	for _, f := range r.Findings.Serious() {
		kinds[f.About] = append(kinds[f.About], f.Kind)
		for _, id := range f.Nodes {
			about := fmt.Sprintf("node %d", id)
			kinds[about] = append(kinds[about], f.Kind)
		}
		for _, name := range f.Streams { // tidewire why about one of them says stream-stopped for streams-stopped
			about := diagnose.Target{Kind: diagnose.KindStream, Name: name}.String()
			kinds[about] = append(kinds[about], strings.Replace(f.Kind, "streams-", "stream-", 1))
		}
	}
	trouble := func(about string) []string { return append([]string{}, slices.Compact(kinds[about])...) }
	top := &topJSON{
		Time:      *prose.TimeOf(s.Now),
		State:     r.Findings.Summary() + "; " + r.State,
		Streams:   []topStreamJSON{},
		Consumers: []topConsumerJSON{},
	}
	for _, st := range s.Streams {
		a := st.Activity
		lag := time.Duration(0)
		for _, c := range st.Consumers {
			lag = max(lag, s.Lag(c))
		}
		top.Streams = append(top.Streams, topStreamJSON{
			Name:          st.Name,
			Rate:          a.PublishedRecords,
			ByteRate:      a.PublishedBytes,
			Ack:           a.Ack.AsDuration().Seconds(),
			Records:       a.Records,
			AtMost:        a.RecordsAtMost,
			Bytes:         a.Bytes,
			Subscriptions: a.Subscriptions,
			Consumers:     len(st.Consumers),
			Lag:           lag.Truncate(time.Millisecond).Seconds(),
			Trouble:       trouble(st.About()),
		})
	}
	for _, c := range s.Consumers {
		top.Consumers = append(top.Consumers, topConsumerJSON{
			Name:    c.Name,
			Kind:    c.Kind,
			Streams: append([]string{}, c.Streams...),
			Members: len(c.Members),
			Rate:    c.Speed,
			Paused:  c.PausedUntil != nil,
			Silent:  diagnose.AllSilent(c),
			Left:    c.Lag.GetRecords(),
			AtMost:  c.Lag.GetAtMost(),
			Lag:     s.Lag(c).Truncate(time.Millisecond).Seconds(),
			Trouble: trouble(diagnose.AboutConsumer(c)),
		})
	}
	for _, n := range s.Nodes {
		a := n.Activity
		top.Nodes = append(top.Nodes, topNodeJSON{
			ID:          n.Id,
			Address:     n.Address,
			Reachable:   n.Reachable,
			Leads:       n.Leads,
			Connections: a.GetConnections(),
			Rate:        a.GetPublishedRecords(),
			Stored:      a.GetStoredBytes(),
			Sync:        a.GetSync().AsDuration().Seconds(),
			Lag:         n.Lag,
			Free:        n.Disk.GetFreeBytes(),
			Trouble:     trouble(n.About()),
		})
	}
	sortTop(top.Streams, order, func(r *topStreamJSON) (rate, lag float64) { return r.Rate, r.Lag })
	sortTop(top.Consumers, order, func(r *topConsumerJSON) (rate, lag float64) { return r.Rate, r.Lag })
	sortTop(top.Nodes, order, func(r *topNodeJSON) (rate, lag float64) { return r.Rate, float64(r.Lag) })
	return top
}

// sortTop sorts rows that are ordered by name, the highest rate or lag first.
func sortTop[R any](rows []R, order string, of func(*R) (rate, lag float64)) {
	slices.SortStableFunc(rows, func(a, b R) int {
		rateA, lagA := of(&a)
		rateB, lagB := of(&b)
		switch order {
		case byRate:
			return cmp.Compare(rateB, rateA)
		case byLag:
			return cmp.Compare(lagB, lagA)
		}
		return 0
	})
}

// topRow is a row of a table, as text.
type topRow struct {
	target  diagnose.Target
	cells   []string
	trouble bool
}

// table returns the head and the rows of a table.
func (t *topJSON) table(name string) (head []string, rows []topRow) {
	add := func(kind, name string, trouble []string, cells ...string) {
		cells = slices.Concat([]string{name}, cells, []string{prose.OrDash(strings.Join(trouble, " "))})
		rows = append(rows, topRow{
			target:  diagnose.Target{Kind: kind, Name: name},
			cells:   cells,
			trouble: len(trouble) > 0,
		})
	}
	switch name {
	case topStreams:
		head = []string{"STREAM", "RATE", "BYTES", "ACK", "SIZE", "READERS", "OLDEST", "TROUBLE"}
		for _, r := range t.Streams {
			add(diagnose.KindStream, r.Name, r.Trouble, prose.Rate(r.Rate), prose.Size(uint64(r.ByteRate))+"/s",
				secondsText(r.Ack, prose.Span), prose.Size(r.Bytes), prose.Count(int(r.Subscriptions)+r.Consumers),
				secondsText(r.Lag, prose.Roughly))
		}
	case topConsumers:
		head = []string{"CONSUMER", "STREAMS", "MEMBERS", "RATE", "LAG", "OLDEST", "TROUBLE"}
		for _, r := range t.Consumers {
			members := prose.Count(r.Members)
			left := prose.AtMost(r.AtMost, prose.Count(r.Left))
			if r.Silent {
				members, left = "?", "?"
			}
			if r.Paused {
				members += " (paused)"
			}
			add(diagnose.KindConsumer, r.Name, r.Trouble, prose.OrDash(prose.SomeNames(r.Streams)), members,
				prose.Rate(r.Rate), left, secondsText(r.Lag, prose.Roughly))
		}
	case topNodes:
		head = []string{"NODE", "ADDRESS", "LEADS", "RATE", "WRITES", "SYNC", "LAG", "FREE", "TROUBLE"}
		for _, r := range t.Nodes {
			cells := []string{r.Address, "-", "-", "-", "-", "-", "-"}
			if r.Reachable {
				cells = []string{r.Address, prose.Count(r.Leads), prose.Rate(r.Rate),
					prose.Size(uint64(r.Stored)) + "/s", secondsText(r.Sync, prose.Span), prose.Count(r.Lag),
					prose.Size(r.Free)}
			}
			add(diagnose.KindNode, strconv.FormatUint(r.ID, 10), r.Trouble, cells...)
		}
	}
	return head, rows
}

// secondsText is a number of seconds as text; a dash for 0.
func secondsText(seconds float64, text func(time.Duration) string) string {
	if seconds == 0 {
		return "-"
	}
	return text(time.Duration(seconds * float64(time.Second)))
}

func cellsOf(head []string, rows []topRow) [][]string {
	all := [][]string{head}
	for _, r := range rows {
		all = append(all, r.cells)
	}
	return all
}
