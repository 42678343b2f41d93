package admin

import (
	"cmp"
	"encoding/base64"
	"encoding/json"

	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// pageCursor is the content of a page token of ListStreams: the name and ID of the last stream of the previous page. So
// streams that are created or deleted between two pages do not move others from one page to another.
type pageCursor struct {
	Name        string `json:"n"`
	ID          uint64 `json:"i"`
	Prefix      string `json:"p,omitempty"` // of the request; it must stay the same
	ShowDeleted bool   `json:"s,omitempty"`
	atStart     bool   // before the first stream
}

// byListOrder orders streams by name, and those with the same name by number, the newest first. A deletion does not
// change the order.
func byListOrder(a, b *catalog.Stream) int {
	return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(b.ID, a.ID))
}

// before reports whether the cursor is before st, so that st belongs to a later page.
func (p pageCursor) before(st *catalog.Stream) bool {
	return p.atStart || cmp.Or(cmp.Compare(p.Name, st.Name), cmp.Compare(st.ID, p.ID)) < 0
}

// nextPageToken returns the token of the page that follows the stream last.
func nextPageToken(r *adminv1.ListStreamsRequest, last *catalog.Stream) string {
	b, err := json.Marshal(pageCursor{Name: last.Name, ID: last.ID, Prefix: r.NamePrefix, ShowDeleted: r.ShowDeleted})
	if err != nil {
		panic(err) // cannot happen: the cursor has only strings, numbers and booleans
	}
	return base64.RawURLEncoding.EncodeToString(b)
}

// parseToken decodes the page token of a request, and checks that it belongs to the same list.
func parseToken(r *adminv1.ListStreamsRequest) (pageCursor, error) {
	if r.PageToken == "" {
		return pageCursor{atStart: true}, nil
	}
	var p pageCursor
	b, err := base64.RawURLEncoding.DecodeString(r.PageToken)
	if err == nil {
		err = json.Unmarshal(b, &p)
	}
	switch {
	case err != nil || p.ID == 0:
		return p, badField("page_token", "did not come from ListStreams: begin without one")
	case p.Prefix != r.NamePrefix || p.ShowDeleted != r.ShowDeleted:
		return p, badField("page_token", "belongs to another list: name_prefix and show_deleted must stay as they were")
	}
	return p, nil
}
