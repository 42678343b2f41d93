package streamrules

import (
	"strconv"

	"github.com/tidewire/tidewire/cluster"
)

// PromotedNote names the note with the last time at which a stream was a mirror, in Unix ms.
const PromotedNote = "mirror.promoted"

// Promoted returns the time in PromotedNote, or 0 if the stream has none.
func Promoted(st *cluster.Stream) int64 {
	ms, _ := strconv.ParseInt(st.Notes[PromotedNote], 10, 64)
	return ms
}
