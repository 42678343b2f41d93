package protocol

import "strings"

// ViolationPrefix begins the errors after which clients go on. They close their connection after others.
const ViolationPrefix = "-ERR 'Permissions Violation for "

// Violation returns the line that tells a client what it may not do, and why.
func Violation(what, why string) string {
	return ViolationPrefix + what + ": " + strings.Map(func(r rune) rune {
		if r < ' ' || r == '\'' {
			return -1
		}
		return r
	}, why) + "'\r\n"
}
