package yamlfile

import (
	"fmt"

	"github.com/goccy/go-yaml/token"
)

// maxDepth limits nesting, because the parser is recursive and its memory grows with the square of the depth.
const maxDepth = 64

// maxPath limits the bytes of a key and its parent keys, because the parser copies them for each value below.
const maxPath = 1024

// checkDepth refuses a file that may exceed maxDepth or maxPath. It reads the parser's own tokens, so comments and
// strings neither open nor close a level.
func checkDepth(tokens token.Tokens) *Mistake {
	const bracket = -1
	type level struct{ column, path int }
	open := []level{{column: bracket}} // the first is the document
	unclosed := 0                      // tags, empty anchors and empty list items: the parser may nest all that follows below one
	push := func(column int, key string) { open = append(open, level{column, open[len(open)-1].path + len(key)}) }
	closeFrom := func(column int) {
		for open[len(open)-1].column >= max(column, 0) {
			open = open[:len(open)-1]
		}
	}
	var misread *Mistake
	previous := ""
	for _, t := range tokens {
		switch column := t.Position.Column; t.Type {
		case token.CommentType:
			continue
		case token.SequenceStartType, token.MappingStartType:
			push(bracket, "")
		case token.SequenceEndType, token.MappingEndType:
			closeFrom(0)
			open = open[:max(len(open)-1, 1)]
		case token.CollectEntryType:
			closeFrom(0)
		case token.SequenceEntryType, token.MappingKeyType:
			closeFrom(column + 1) // a list may have the column of its key
			if open[len(open)-1].column != column {
				push(column, "")
			}
			if emptyItem(t) {
				if next := after(t); next.Position.Column == column && next.NextType() == token.MappingValueType {
					// The parser would take that key, and those after it, for the item.
					misread = &Mistake{Line: t.Position.Line, Column: column, What: "this list item is empty: remove the -"}
				}
				unclosed++
			}
		case token.MappingValueType:
			if t.Prev != nil {
				column = min(column, t.Prev.Position.Column) // of the key
			}
			closeFrom(column)
			push(column, previous)
		case token.AnchorType:
			if !anchorsValue(t, open[len(open)-1].column) {
				unclosed++
			}
		case token.TagType:
			unclosed++
		}
		if len(open)-1+unclosed > maxDepth {
			return &Mistake{What: fmt.Sprintf("it nests deeper than %d levels: is it the right file?", maxDepth)}
		}
		if open[len(open)-1].path > maxPath {
			return &Mistake{Line: t.Position.Line, Column: t.Position.Column,
				What: fmt.Sprintf("a key with its parent keys is longer than %d bytes: is it the right file?", maxPath)}
		}
		previous = t.Value
	}
	return misread
}

// emptyItem reports whether t begins a list item that has no value.
func emptyItem(t *token.Token) bool {
	next := after(t)
	return t.Type == token.SequenceEntryType && next != nil && next.Position.Column <= t.Position.Column
}

// anchorsValue reports whether the anchor t stands between a key at column and its value, so that it ends with that value.
func anchorsValue(t *token.Token, column int) bool {
	if t.Prev == nil || t.Prev.Type != token.MappingValueType || t.Prev.Position.Line != t.Position.Line || t.Next == nil {
		return false
	}
	value := after(t.Next) // t.Next is the name
	return value != nil && value.Position.Column > column
}

// after returns the next token that is not a comment, or nil.
func after(t *token.Token) *token.Token {
	next := t.Next
	for next != nil && next.Type == token.CommentType {
		next = next.Next
	}
	return next
}
