package accept

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
)

// TestSame makes the same random requests of Tidewire and of a NATS server, restarts both from time to time, and compares the answers.
// ACCEPT_SEED and ACCEPT_STREAMS choose other requests, and more of them.
func TestSame(t *testing.T) {
	number := func(name, usual string) int {
		n, err := strconv.Atoi(cmp.Or(os.Getenv(name), usual))
		must(t, err)
		return n
	}
	p := &pair{t: t}
	for i, start := range []struct {
		binary string
		nodes  int
	}{{tidewire, number("ACCEPT_NODES", "1")}, {"../../build/nats-server", 1}} {
		s, err := startServers(start.binary, start.nodes)
		must(t, err)
		t.Cleanup(s.stop)
		p.sides[i].servers = s
	}
	p.connect()
	var all []*twin
	for seed := range number("ACCEPT_STREAMS", "18") {
		all = append(all, newTwin(p, uint64(number("ACCEPT_SEED", "0")+seed)))
	}
	const rounds, steps = 3, 50
	for round := range rounds {
		for _, w := range all {
			for range steps {
				w.step()
			}
			w.putOff()
		}
		p.restart([]os.Signal{syscall.SIGKILL, syscall.SIGTERM}[round%2])
		for _, w := range all {
			w.history, w.miscounts = append(w.history, "restart"), false
			w.compareState()
		}
	}
}

// pair is Tidewire and a NATS server.
type pair struct {
	t     *testing.T
	sides [2]struct {
		*servers
		nc *nats.Conn
	}
}

func (p *pair) connect() {
	for i := range p.sides {
		s := &p.sides[i]
		var err error
		s.nc, err = nats.Connect(s.nodes[0].url(), nats.Timeout(patience), nats.NoReconnect(), nats.IgnoreDiscoveredServers())
		must(p.t, err)
		p.t.Cleanup(s.nc.Close)
	}
}

// restart ends all nodes of Tidewire with a signal. The NATS server stops in good order, as it may lose what it has acknowledged otherwise.
func (p *pair) restart(signal os.Signal) {
	for i, s := range p.sides {
		s.nc.Close()
		for _, n := range s.nodes {
			n.end([]os.Signal{signal, syscall.SIGINT}[i])
		}
		started := make(chan error)
		for _, n := range s.nodes { // a node listens only when it has a majority
			go func() { started <- n.start() }()
		}
		for range s.nodes {
			must(p.t, <-started)
		}
	}
	p.connect()
}

type object = map[string]any

// twin is a stream that both servers have.
type twin struct {
	*pair
	random  *rand.Rand
	name    string
	config  object
	last    int                    // about the last sequence
	readers map[string][][2]string // the consumers, with the ack subjects of the messages that they have not answered
	history []string
	// The stream gets max_msgs_per_subject in updates, and loses it again. So it is not compacted.
	trimmed bool
	// After a rollup of all or a purge of several subjects has removed exactly one message, a NATS server counts it as pending until its next start.
	miscounts bool
	// It may also wait for the acks of messages that a purge or a rollup has removed, or forget others. These consumers may have such messages.
	delayed, overcounts map[string]bool
}

func newTwin(p *pair, seed uint64) *twin {
	w := &twin{pair: p, random: rand.New(rand.NewPCG(seed, 41)), name: fmt.Sprint("seed", seed), readers: make(map[string][][2]string),
		delayed: make(map[string]bool), overcounts: make(map[string]bool)}
	w.config = object{"name": w.name, "subjects": []string{w.name + ".>"}, "retention": []string{"limits", "workqueue", "interest"}[seed%3],
		"discard": []string{"old", "old", "new"}[seed/3%3], "allow_rollup_hdrs": true}
	if seed/9%2 == 1 {
		w.config["max_msgs_per_subject"] = 1
		w.config["discard_new_per_subject"] = w.config["discard"] == "new" && w.random.IntN(2) == 0
	}
	w.chooseLimits()
	w.api("STREAM.CREATE."+w.name, w.config, "config.max_msgs", "config.retention")
	w.trimmed = seed/9%2 == 0 && seed%2 == 1
	return w
}

// chooseLimits avoids the two cases in which Tidewire keeps more; see the guide.
func (w *twin) chooseLimits() {
	perSubject := w.config["max_msgs_per_subject"] != nil && !w.trimmed
	switch {
	case w.trimmed && w.random.IntN(2) == 0: // alone: a NATS server would apply lower limits first, and so drop more than it has to
		w.config["max_msgs_per_subject"] = pick(w, -1, 1, 2, 3, 100)
		return
	case perSubject:
		w.config["max_msgs_per_subject"] = 1 + w.random.IntN(4)
	}
	for _, limit := range []struct {
		name string
		unit int
	}{{"max_msgs", 1}, {"max_bytes", 120}} {
		was, _ := w.config[limit.name].(int)
		next := pick(w, -1, (3+w.random.IntN(10))*limit.unit, (3+w.random.IntN(10))*limit.unit)
		switch refuses := w.config["discard"] == "new"; {
		case refuses && was != 0 && (was < 0 || next > 0 && next < was):
		case refuses || !perSubject:
			w.config[limit.name] = next
		}
	}
}

func pick[T any](w *twin, among ...T) T { return among[w.random.IntN(len(among))] }

func (w *twin) subject() string { return w.name + pick(w, ".a.1", ".a.1", ".a.2", ".b.1", ".b.2") }
func (w *twin) sequence() int   { return max(1, w.last+1-w.random.IntN(12)) }

func (w *twin) filter() string { return pick(w, w.subject(), w.name+".a.*", w.name+".*.1") }

func (w *twin) step() {
	reader := pick(w, "a", "b")
	_, exists := w.readers[reader]
	switch n := w.random.IntN(100); {
	case n < 50:
		w.publish()
	case n < 57:
		w.api("STREAM.MSG.DELETE."+w.name, object{"seq": w.sequence(), "no_erase": pick(w, true, true, false)}, "success")
	case n < 62:
		purge := pick(w, object{"filter": w.filter()}, object{"filter": w.filter(), "keep": 1}, object{"filter": w.filter(), "seq": w.sequence() + 1},
			object{"keep": 1 + w.random.IntN(5)})
		if at := (object{"seq": w.sequence() + 1}); w.random.IntN(3) == 0 && w.api("STREAM.MSG.GET."+w.name, at) { // a purge up to a gap can confuse a NATS server
			purge = at
		}
		several := purge["filter"] == nil || strings.Contains(fmt.Sprint(purge["filter"]), "*")
		w.purges()
		w.api("STREAM.PURGE."+w.name, purge, "purged")
		w.miscounts = w.miscounts || several && strings.HasSuffix(w.history[len(w.history)-1], "purged=1 ")
	case n < 67:
		w.chooseLimits()
		w.api("STREAM.UPDATE."+w.name, w.config, "config.max_msgs", "config.max_bytes", "config.max_msgs_per_subject")
	case n < 73:
		w.api("STREAM.MSG.GET."+w.name, pick(w, object{"seq": w.sequence()}, object{"last_by_subj": w.filter()}, object{"seq": w.sequence(), "next_by_subj": w.filter()}),
			"message.seq", "message.subject", "message.data", "message.hdrs")
	case !exists:
		config := object{"durable_name": reader, "ack_policy": "explicit", "ack_wait": time.Hour, "filter_subject": pick(w, w.name+"."+reader+".*", w.name+"."+reader+".*", w.filter())}
		if w.api("CONSUMER.CREATE."+w.name+"."+reader, object{"stream_name": w.name, "config": config}, "num_pending") {
			w.readers[reader] = nil
		}
	case n < 75:
		w.api("CONSUMER.DELETE."+w.name+"."+reader, nil, "success")
		delete(w.readers, reader)
		w.delayed[reader], w.overcounts[reader] = false, false
	case n < 89:
		w.fetch(reader)
	default:
		for len(w.readers[reader]) > 0 && w.random.IntN(4) > 0 {
			verb := pick(w, "+ACK", "+ACK", "+TERM", "-NAK")
			if w.overcounts[reader] {
				verb = "+ACK"
			}
			if w.answer(reader, w.random.IntN(len(w.readers[reader])), verb); verb == "-NAK" {
				w.fetch(reader) // after a purge, a NATS server would wait for the end of ack_wait
			}
		}
	}
	w.compareState()
}

// purges notes that messages may be purged next.
func (w *twin) purges() {
	for reader, unanswered := range w.readers {
		w.overcounts[reader] = w.overcounts[reader] || w.delayed[reader] || len(unanswered) > 0
	}
}

const expected = "Nats-Expected-Last-Subject-Sequence"

func (w *twin) publish() {
	header := nats.Header{}
	switch w.random.IntN(25) {
	case 0:
		header.Set("Nats-Rollup", pick(w, "sub", "sub", "all"))
		w.purges()
		w.miscounts = w.miscounts || header.Get("Nats-Rollup") == "all"
	case 1, 2:
		header.Set(expected, fmt.Sprint(pick(w, 0, w.last, w.sequence())))
	case 3:
		header.Set("Colour", "green")
	}
	if w.ask(w.subject(), header, []byte(strings.Repeat("x", w.random.IntN(120))), "seq") {
		w.last++
	}
}

// fetch takes the next message of a consumer.
func (w *twin) fetch(reader string) {
	var replies, got [2]string
	for i, s := range w.sides {
		m, err := s.nc.Request("$JS.API.CONSUMER.MSG.NEXT."+w.name+"."+reader, []byte(`{"batch":1,"no_wait":true}`), patience)
		must(w.t, err)
		if got[i], replies[i] = m.Header.Get("Status"), m.Reply; m.Reply != "" {
			meta, err := m.Metadata()
			must(w.t, err)
			got[i] = fmt.Sprintf("sequence %d on %s with %d bytes, delivery %d", meta.Sequence.Stream, m.Subject, len(m.Data), meta.NumDelivered)
			if !w.miscounts {
				got[i] += fmt.Sprint(", pending ", meta.NumPending)
			}
		}
	}
	if w.compare("fetch of "+reader, got); replies[0] != "" {
		w.readers[reader] = append(w.readers[reader], replies)
	}
}

func (w *twin) answer(reader string, which int, verb string) {
	w.history = append(w.history, verb+" "+w.readers[reader][which][0])
	for i, s := range w.sides {
		_, err := s.nc.Request(w.readers[reader][which][i], []byte(verb), patience)
		must(w.t, err)
	}
	w.readers[reader] = slices.Delete(w.readers[reader], which, which+1)
}

// putOff answers all messages. Without an answer, Tidewire would deliver them again sooner after a restart.
func (w *twin) putOff() {
	for _, reader := range []string{"a", "b"} {
		for len(w.readers[reader]) > 0 {
			w.delayed[reader] = true
			w.answer(reader, 0, pick(w, "+ACK", `-NAK {"delay":3600000000000}`))
		}
	}
}

// compareState compares the stream and its consumers. A NATS server updates them in the background, and Tidewire may be electing a leader.
func (w *twin) compareState() {
	settled := func(what, body string, fields ...string) {
		var got [2]string
		within(patience, func() bool {
			got = w.request("$JS.API."+what, nil, []byte(body), fields)
			for i := range got {
				if strings.HasPrefix(got[i], "state.messages=0 ") { // a NATS server may have any beginning then
					got[i], _, _ = strings.Cut(got[i], "state.first_seq")
				}
			}
			return got[0] == got[1]
		})
		w.compare(what, got)
	}
	settled("STREAM.INFO."+w.name, `{"subjects_filter":">","deleted_details":true}`,
		"state.messages", "state.bytes", "state.last_seq", "state.subjects", "state.consumer_count", "state.first_seq", "state.deleted")
	for _, reader := range []string{"a", "b"} {
		fields := []string{"delivered.consumer_seq"}
		if !w.overcounts[reader] {
			fields = append(fields, "num_ack_pending", "num_redelivered")
		}
		if !w.miscounts {
			fields = append(fields, "num_pending")
		}
		if _, exists := w.readers[reader]; exists {
			settled("CONSUMER.INFO."+w.name+"."+reader, "", fields...)
		}
	}
}

func (w *twin) api(what string, request object, fields ...string) (ok bool) {
	var body []byte
	if request != nil {
		body, _ = json.Marshal(request)
	}
	return w.ask("$JS.API."+what, nil, body, fields...)
}

// ask compares some fields of the answers to a request. It returns false if both servers have refused it.
func (w *twin) ask(subject string, header nats.Header, body []byte, fields ...string) (ok bool) {
	got := w.request(subject, header, body, fields)
	shown := string(body)
	if !json.Valid(body) {
		shown = fmt.Sprint(len(body), " bytes")
	}
	w.compare(fmt.Sprint(subject, " ", header, " ", shown), got)
	return !strings.HasPrefix(got[0], "error")
}

func (w *twin) request(subject string, header nats.Header, body []byte, fields []string) (got [2]string) {
	for i, s := range w.sides {
		m, err := s.nc.RequestMsg(&nats.Msg{Subject: subject, Header: header, Data: body}, patience)
		if err != nil {
			w.t.Fatalf("%s of server %d: %v", subject, i, err)
		}
		var answer object
		must(w.t, json.Unmarshal(m.Data, &answer))
		if refusal, refused := answer["error"].(object); refused {
			got[i] = fmt.Sprint("error ", refusal["err_code"])
			got[i] = strings.Replace(got[i], "10057", "10043", 1)           // for a message that is gone, the code of a NATS server depends on its files
			if header.Get(expected) != "" && w.config["discard"] == "new" { // Tidewire first says that the stream is full
				got[i] = strings.Replace(got[i], "10077", "10071", 1)
			}
			continue
		}
		for _, field := range fields {
			var value any = answer
			for name := range strings.SplitSeq(field, ".") {
				value = value.(object)[name]
			}
			got[i] += fmt.Sprintf("%s=%v ", field, value)
		}
	}
	return got
}

func (w *twin) compare(what string, got [2]string) {
	w.t.Helper()
	if got[0] != got[1] {
		w.t.Fatalf("%s\n%v\n%s\nTidewire:    %s\nNATS server: %s", strings.Join(w.history[max(len(w.history)-40, 0):], "\n"), w.config, what, got[0], got[1])
	}
	w.history = append(w.history, what+": "+got[0])
}
