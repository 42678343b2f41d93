package auth

import (
	"slices"
	"strings"
)

// An issuer may write an address or a group in another letter case than the operator does, and may change it from one
// token to the next. So denies and quotas ignore the case of an issuer's names. Allows do not, because at some issuers
// two users differ only in case.

// fold returns a name or a principal in lower case if it comes from an issuer, so that all its spellings are equal. It
// leaves other names as they are.
func fold(name string) string {
	_, rest, prefixed := strings.Cut(name, ":")
	isURI := strings.HasPrefix(rest, "//")
	if !prefixed || isURI {
		return name
	}
	return strings.ToLower(strings.ToUpper(name)) // some letters have two lower cases, such as the sigma
}

// foldAll returns the set of the folded names.
func foldAll(names []string) map[string]bool {
	folded := make(map[string]bool, len(names))
	for _, name := range names {
		folded[fold(name)] = true
	}
	return folded
}

// otherSpellings returns the names in the rules that differ from one of names only in case.
func otherSpellings(rules []Rule, names []string) (others []string) {
	folded := foldAll(names)
	for i := range rules {
		who := rules[i].Who
		if folded[fold(who)] && !slices.Contains(names, who) && !slices.Contains(others, who) {
			others = append(others, who)
		}
	}
	return others
}

// WithSpellings returns a principal together with the other spellings that its names have in the rules. The denies of
// the result apply to the principal. Its allows do not.
func WithSpellings(rules []Rule, principal string) string {
	names := strings.Split(principal, nameSeparator)
	return strings.Join(append(names, otherSpellings(rules, names)...), nameSeparator)
}
