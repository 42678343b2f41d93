package protocol

import "strings"

// Clients keep their connection after errors with these prefixes, and close it after other errors.
const (
	violationPrefix = "-ERR 'Permissions Violation for "
	noRoomPrefix    = "-ERR 'maximum subscriptions exceeded: "
)

// KeepsConnection reports whether a line comes from Violation or NoRoom, so that the client stays connected after it.
func KeepsConnection(line string) bool {
	return strings.HasPrefix(line, violationPrefix) || strings.HasPrefix(line, noRoomPrefix)
}

// NoRoom returns the line that tells a client which limit has refused a subscription.
func NoRoom(why string) string { return errorLine(noRoomPrefix, why) }

// Violation returns the line that tells a client what it may not do, and why.
func Violation(what, why string) string { return errorLine(violationPrefix+what+": ", why) }

// errorLine completes an -ERR line. It drops control characters and quotes from why, which would end the line early.
func errorLine(prefix, why string) string {
	return prefix + strings.Map(func(r rune) rune {
		if r < ' ' || r == '\'' {
			return -1
		}
		return r
	}, why) + "'\r\n"
}
