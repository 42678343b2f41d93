package consume

import "context"

// Generation is the generation of a Kafka group for which a coordinator changes offsets. The leaders of partitions use
// it to refuse a late commit of an older generation; see kafkafence.go.
type Generation struct {
	Fence  string // unique to the generation and its coordinator
	Number uint64 // of the request; the coordinator counts them
	Alone  bool   // the client is not a member of the group

	// Confirm returns nil if the generation is current at some time during the call. Its argument is the offsets that
	// are about to change.
	Confirm func(context.Context, []*Offset) error
}

// confirm runs between two rounds of requests to the leaders. A leader that does not know this generation answers with
// a ticket, and stores nothing. If any has, confirm asks the coordinator whether the generation is still current. It
// returns the offsets to send again, with their tickets: all of open, or none if the generation is not current. In that
// case it sets their errors.
func (g *Generation) confirm(ctx context.Context, open []*openOffset, answers map[*openOffset]*offsetAnswer) []*openOffset {
	var fenced []*Offset
	for _, o := range open {
		o.ticket = answers[o].Ticket
		if o.ticket != 0 {
			fenced = append(fenced, o.Offset)
		}
	}
	if len(fenced) == 0 {
		return open
	}
	if err := g.Confirm(ctx, fenced); err != nil {
		for _, o := range open {
			o.Err = err
		}
		return nil
	}
	return open
}
