package yamlfile

import "github.com/goccy/go-yaml/token"

// maxDepth limits nesting, because the parser is recursive and its memory grows with the square of the depth.
const maxDepth = 64

// deep reports whether a file may nest deeper than maxDepth. It reads the parser's own tokens, so comments and strings
// neither open nor close a level.
func deep(tokens token.Tokens) bool {
	const bracket = -1
	var open []int // for each level, its column or bracket
	unclosed := 0  // anchors, tags and empty list items: the parser may nest all that follows below one
	closeFrom := func(column int) {
		for len(open) > 0 && open[len(open)-1] >= column {
			open = open[:len(open)-1]
		}
	}
	for _, t := range tokens {
		switch t.Type {
		case token.SequenceStartType, token.MappingStartType:
			open = append(open, bracket)
		case token.SequenceEndType, token.MappingEndType:
			closeFrom(0)
			open = open[:max(len(open)-1, 0)]
		case token.CollectEntryType:
			closeFrom(0)
		case token.SequenceEntryType, token.MappingKeyType, token.MappingValueType:
			column := t.Position.Column
			if t.Type == token.MappingValueType && t.Prev != nil {
				column = min(column, t.Prev.Position.Column) // of the key
			}
			closeFrom(column)
			open = append(open, column)
			if emptyItem(t) {
				unclosed++
			}
		case token.AnchorType, token.TagType:
			unclosed++
		}
		if len(open)+unclosed > maxDepth {
			return true
		}
	}
	return false
}

// emptyItem reports whether t begins a list item that has no value.
func emptyItem(t *token.Token) bool {
	next := t.Next
	for next != nil && next.Type == token.CommentType {
		next = next.Next
	}
	return t.Type == token.SequenceEntryType && next != nil && next.Position.Column <= t.Position.Column
}
