package yamlfile

import (
	"strings"

	"go.yaml.in/yaml/v4"
)

// The functions of this file refuse a node with a tag, and anchors and aliases that Resolve has not replaced. Otherwise
// a value that begins with ! or & would silently lose its first word.

// Pair is an entry of a mapping.
type Pair struct {
	Key, Value *yaml.Node
}

// Pairs returns the entries of n, and whether it is a mapping.
func Pairs(n *yaml.Node) ([]Pair, bool) {
	if !isPlain(n, yaml.MappingNode) {
		return nil, false
	}
	pairs := make([]Pair, len(n.Content)/2)
	for i := range pairs {
		pairs[i] = Pair{Key: n.Content[2*i], Value: n.Content[2*i+1]}
	}
	return pairs, true
}

// Name returns the text of the key, and whether it is a single value other than the merge key.
func (p Pair) Name() (string, bool) {
	if p.Merges() {
		return "", false
	}
	return Scalar(p.Key)
}

// Merges reports whether the key is the merge key, <<.
func (p Pair) Merges() bool { return isPlain(p.Key, yaml.ScalarNode) && p.Key.Tag == mergeTag }

const mergeTag = "!!merge"

// Items returns the items of n, and whether it is a list.
func Items(n *yaml.Node) ([]*yaml.Node, bool) {
	if !isPlain(n, yaml.SequenceNode) {
		return nil, false
	}
	return n.Content, true
}

// Scalar returns the text of n as it is written, and whether it is a single value other than null.
func Scalar(n *yaml.Node) (string, bool) {
	if !isPlain(n, yaml.ScalarNode) || IsNull(n) {
		return "", false
	}
	if n.Style&(yaml.LiteralStyle|yaml.FoldedStyle) != 0 {
		return strings.TrimSpace(n.Value), true
	}
	return n.Value, true
}

// IsNull reports whether n is nothing, null or ~.
func IsNull(n *yaml.Node) bool { return isPlain(n, yaml.ScalarNode) && n.Tag == "!!null" }

// Describe names the kind of a node for a message.
func Describe(n *yaml.Node) string {
	switch {
	case hasTag(n):
		return "a tag (not supported)"
	case n.Anchor != "", n.Kind == yaml.AliasNode, n.Tag == mergeTag:
		return "an anchor or alias (not supported)"
	case IsNull(n):
		return "empty"
	case n.Kind == yaml.MappingNode:
		return "a mapping"
	case n.Kind == yaml.SequenceNode:
		return "a list"
	}
	return "a single value"
}

func isPlain(n *yaml.Node, kind yaml.Kind) bool {
	return n.Kind == kind && n.Anchor == "" && !hasTag(n)
}

func hasTag(n *yaml.Node) bool { return n.Style&yaml.TaggedStyle != 0 || n.Tag == "!" }
