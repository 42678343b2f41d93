package kept

import (
	"encoding/json"
	"errors"
	"strings"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/jsapi"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/importnames"
	"github.com/tidewire/tidewire/internal/saved"
)

// Adopt checks the note of a consumer from a backup, and derives its name and settings from the note. If by is not nil,
// that client becomes the creator of a push consumer. It returns the creator, if there is one.
func Adopt(st *cluster.Stream, c *saved.Consumer, by *auth.Identity) (*auth.Identity, error) {
	name, note, _ := strings.Cut(c.Note, " ")
	k := decode(note)
	if k == nil || name == "" || k.Config.Name != name {
		return nil, errors.New("its NATS settings cannot be read")
	}
	if err := k.Config.CheckRestored(); err != nil {
		return nil, err
	}
	if by != nil {
		k = jsapi.Kept{Created: k.Created}.MadeBy(*by, k.Config)
	}
	b, err := json.Marshal(k)
	c.Name, c.Config, c.Note = importnames.ConsumerName(st.Name, name), k.Config.Native(), name+" "+string(b)
	return k.Maker, err
}
