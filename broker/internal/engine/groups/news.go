package groups

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/backup/saved"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/interop/importnames"
	"github.com/tidewire/tidewire/internal/pacing/atleader"
	"github.com/tidewire/tidewire/raft"
)

// groupNews tells the coordinator of a seek or a restore, which can change the offsets of a Kafka group at any node.
type groupNews struct {
	Name   string
	Stream uint64 `json:",omitempty"` // the stream that is being restored; 0 for a seek
	saved.Group
}

// NoteSeek postpones the expiry of the Kafka group with this name, if there is one.
func (gs *Groups) NoteSeek(ctx context.Context, name string) error {
	stored := gs.Catalog.State().KafkaGroups
	expires := gs.Config().KafkaGroupExpiry > 0
	mayLackRecord := expires && stored[unsweptName] == nil // no sweep has completed the records
	if stored[name] == nil && !mayLackRecord {
		return nil
	}
	// Without an expiry, a seek must also work without a coordinator. The coordinator is told anyway, because an
	// operator may turn the expiry on later.
	err := gs.tellCoordinator(ctx, groupNews{Name: name})
	if expires {
		return err
	}
	return nil
}

// AddToSaved adds the owner and the id of its Kafka group to a consumer in the encoding of package saved.
func (gs *Groups) AddToSaved(st *catalog.Stream, name string, data []byte) ([]byte, error) {
	stored := gs.Catalog.State().KafkaGroups[name]
	if stored == nil {
		return data, nil
	}
	one, err := saved.Decode(data)
	if err != nil || !one.Committed {
		return data, err
	}
	r, err := decodeRecord(stored)
	one.Group = saved.Group{Owner: r.Streams[st.ID], ID: r.ID}
	return one.Encode(), err
}

// Restore restores the owner and the id of a saved consumer's Kafka group; see AddToSaved. Anybody can write a backup,
// so only an administrator can restore an owner that may not read the stream.
func (c *Client) Restore(ctx context.Context, st *catalog.Stream, one *saved.Consumer) error {
	news := groupNews{Name: one.Name, Stream: st.ID, Group: one.Group}
	if !c.Could(auth.ChangeAccess, "") && c.groups.cannotRead(auth.Identity{Name: news.Owner}, st.Name) {
		news.Owner = ""
	}
	if news.ID != nil && importnames.GroupName(string(*news.ID)) != one.Name {
		news.ID = nil
	}
	if news.Group == (saved.Group{}) {
		return nil
	}
	return c.groups.tellCoordinator(ctx, news)
}

// tellCoordinator sends the news to the coordinator, and returns when the catalog has stored it.
func (gs *Groups) tellCoordinator(ctx context.Context, news groupNews) error {
	ctx, cancel := context.WithTimeout(ctx, replica.ConfirmTime)
	defer cancel()
	return atleader.Retry(ctx, func() (retry bool, _ error) {
		err := gs.peers.Ask(ctx, gs.Catalog.Group().Leader(), peer.AskGroupNews, news, nil)
		if err != nil {
			return true, &raft.NotLeaderError{Group: catalog.CatalogGroup}
		}
		return false, nil
	})
}

// answerNews applies the news at the coordinator, and stores the group's record in the catalog.
func (gs *Groups) answerNews(ctx context.Context, news groupNews) (none peer.Nothing, err error) {
	return none, gs.coordinateDurably(ctx, news.Name, func(t *tenure, now time.Time) error {
		gs.noteUse(t, news.Name)
		if news.Stream != 0 {
			id := news.Name
			if news.ID != nil {
				id = string(*news.ID)
			}
			t.noteStream(news.Name, news.Stream, news.Owner)
			t.noteClient(news.Name, id)
			// Keep the record for now: a sweep that began earlier may not have seen the offsets.
			t.records[news.Name].pinned = now.Add(replica.ConfirmTime)
		}
		return nil
	})
}
