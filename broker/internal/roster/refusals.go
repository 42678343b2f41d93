package roster

import (
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/internal/diagnose"
)

const (
	mostRefusals = 32  // that a node remembers, and that it logs in refusalPause
	mostMissing  = 8   // topics of one user, or of one host without a user
	mostWords    = 512 // bytes
	refusalPause = time.Minute
	refusalLife  = 10 * time.Minute
)

// Refusals remembers why the node has refused clients whose protocol cannot tell them. It has one entry for each client and code. A client is
// a name, a user and a host, so an entry outlasts connections. The zero value is ready, and the methods are safe for concurrent use.
type Refusals struct {
	mu  sync.Mutex
	all [mostRefusals]refusal
}

type refusal struct {
	who          diagnose.Refusal // without Words, Count and Ago
	words        string
	count        uint64
	last, logged time.Time
}

// Add notes a refusal, in place of the oldest one if there is no room. It reports whether the caller should log it: once a minute for each
// entry. name is what the client says about itself.
func (rs *Refusals) Add(door string, id *auth.Identity, name, code, words string, now time.Time) (log bool) {
	return rs.add(diagnose.Refusal{Door: door, Code: code}, id, name, words, now)
}

// AddMissingTopic is Add with one entry for each Kafka client and topic.
func (rs *Refusals) AddMissingTopic(id *auth.Identity, name, topic, words string, now time.Time) (log bool) {
	who := diagnose.Refusal{Door: Kafka, Code: "UNKNOWN_TOPIC_OR_PARTITION", MissingTopic: shortened(topic, mostWords)}
	return rs.add(who, id, name, words, now)
}

func (rs *Refusals) add(who diagnose.Refusal, id *auth.Identity, name, words string, now time.Time) (log bool) {
	who.Name, who.User, who.Host = shortened(name, mostName), id.Name, id.Remote.Addr().String()
	rs.mu.Lock()
	defer rs.mu.Unlock()
	r := rs.entryFor(who)
	if r.who != who || now.Sub(r.last) >= refusalLife {
		r.who, r.count = who, 0 // logged stays, so that a client with ever new names cannot fill the log
	}
	r.words, r.count, r.last = shortened(words, mostWords), r.count+1, now
	if log = now.Sub(r.logged) >= refusalPause; log {
		r.logged = now
	}
	return log
}

// entryFor returns the entry of who, or the one to replace. A user with many missing topics replaces only its own.
func (rs *Refusals) entryFor(who diagnose.Refusal) *refusal {
	oldest, own := &rs.all[0], make([]*refusal, 0, mostRefusals)
	for i := range rs.all {
		r := &rs.all[i]
		if r.who == who {
			return r
		}
		if r.last.Before(oldest.last) {
			oldest = r
		}
		if r.who.MissingTopic != "" && r.who.User == who.User && (who.User != "" || r.who.Host == who.Host) {
			own = append(own, r)
		}
	}
	if len(own) >= mostMissing {
		return slices.MinFunc(own, func(a, b *refusal) int { return a.last.Compare(b.last) })
	}
	return oldest
}

// Recent returns the refusals of the last ten minutes.
func (rs *Refusals) Recent(now time.Time) (recent []diagnose.Refusal) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	for r := range slices.Values(rs.all[:]) {
		if ago := now.Sub(r.last); ago < refusalLife {
			r.who.Words, r.who.Count, r.who.Ago = r.words, r.count, max(ago, 0)
			recent = append(recent, r.who)
		}
	}
	return recent
}

// shortened returns a copy of the first bytes of a client's text, as UTF-8.
func shortened(text string, most int) string {
	return strings.Clone(strings.ToValidUTF8(text[:min(len(text), most)], ""))
}
