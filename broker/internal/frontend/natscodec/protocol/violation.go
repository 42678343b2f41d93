package protocol

import "strings"

// These begin the errors after which clients continue. They close their connection after others.
const (
	violationPrefix = "-ERR 'Permissions Violation for "
	noRoomPrefix    = "-ERR 'maximum subscriptions exceeded: "
)

// KeepsConnection reports whether a line is one of Violation or NoRoom.
func KeepsConnection(line string) bool {
	return strings.HasPrefix(line, violationPrefix) || strings.HasPrefix(line, noRoomPrefix)
}

// NoRoom returns the line that tells a client which limit has refused a subscription.
func NoRoom(why string) string { return errorLine(noRoomPrefix, why) }

// Violation returns the line that tells a client what it may not do, and why.
func Violation(what, why string) string { return errorLine(violationPrefix+what+": ", why) }

func errorLine(prefix, why string) string {
	return prefix + strings.Map(func(r rune) rune {
		if r < ' ' || r == '\'' {
			return -1
		}
		return r
	}, why) + "'\r\n"
}
