package prose

import "strings"

// Unprefixed returns the text of err without a leading prefix and ": ". For example, with the prefix "raft", the error
// "raft: closed" becomes "closed".
func Unprefixed(err error, prefix string) string { return strings.TrimPrefix(err.Error(), prefix+": ") }
