package prose

import "strings"

// Unprefixed leaves out a beginning that the reader does not need, such as the name of a package.
func Unprefixed(err error, prefix string) string { return strings.TrimPrefix(err.Error(), prefix+": ") }
