package consume

import "context"

// Generation is the generation of a Kafka group for which a coordinator changes offsets. See kafkafence.go.
type Generation struct {
	Fence  string // unique to the generation and its coordinator
	Number uint64 // of the request; the coordinator counts them
	Alone  bool   // the client is not a member of the group

	// Confirm returns nil if the generation is current at some time during the call. The offsets are about to change.
	Confirm func(context.Context, []*Offset) error
}

// confirm confirms the generation if a leader has given it a ticket. It returns the offsets that stay open.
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
