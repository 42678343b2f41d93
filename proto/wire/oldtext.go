package wire

import (
	"regexp"
	"strconv"
	"sync"
)

// oldText is a wording of version 0.2. The names are templates for the groups of the pattern.
type oldText struct {
	pattern                              *regexp.Regexp
	stream, partition, subject, consumer string
	detail                               Detail
}

// oldTexts never grows: a new error sets its fields.
var oldTexts = sync.OnceValue(func() []oldText {
	re := regexp.MustCompile
	return []oldText{
		{pattern: re(`stream "([\w.-]+)"(?: partition (\d+))?`), stream: "$1", partition: "$2"},
		{pattern: re(`^(?:Publish to stream|Stream|Topic) ([\w.-]+)`), stream: "$1"},
		{pattern: re(`^(?:STREAM|CONSUMER|DIRECT)\.[A-Z.]+ ([\w-]+)`), stream: "$1"},
		{pattern: re(`^Pull from consumer (\S+) of stream (\S+):`), stream: "$2", consumer: "$2.$1"},
		{pattern: re(`^Pull from consumer (([\w-]+)\.\S+):`), stream: "$2", consumer: "$1"},
		{pattern: re(`(?:may not publish|may not read|subject) "([^\s"]+)"`), subject: "$1"},
		{pattern: re(`^no stream captures (\S+), and nobody`), subject: "$1"},
		{pattern: re(`(?:consumer|queue) "([^\s"]+)"`), consumer: "$1"},
		{pattern: re(`(?:^The|use the|members of the) (?:group|consumer) ([^\s",]*[^\s",.])`), consumer: "$1"},
		{pattern: re(`^this node (?:has no data yet|cannot check permissions)`), detail: DetailStarting},
		{pattern: re(`^the disk is almost full`), detail: DetailDiskFull},
		{pattern: re(`raise its limit of open files`), detail: DetailOutOfFiles},
		{pattern: re(`^no leader`), detail: DetailNoLeader},
		{pattern: re(` before it is due: its delay is `), detail: DetailNeverDue},
		{pattern: re(` is above the high watermark`), detail: DetailBeyondEnd},
		{pattern: re(`the token \S+ (?:has )?expired`), detail: DetailTokenExpired},
		{pattern: re(`^this node has no certificates, so it has none`), detail: DetailNoCertificates},
		{pattern: re(`restored from an old copy`), detail: DetailOldCopy},
		{pattern: re(`: maximum (?:messages|bytes) exceeded$`), detail: DetailStreamFull},
		{pattern: re(`: consumer not found$`), detail: DetailNoConsumer},
		{pattern: re(`^the client seems to reject the certificate`), detail: DetailDistrusted},
		{pattern: re(`the connection of the member was lost`), detail: DetailMemberLost},
		{pattern: re(`^TERM$`), detail: DetailTerminated},
	}
})

// AboutOldText returns the fields that a node without FeatureAbout has only in its message. Error.Decode calls it, and
// so do the decoders of other protocols. No other code searches a message.
func AboutOldText(message string) (a About) {
	for _, old := range oldTexts() {
		if match := old.pattern.FindStringSubmatchIndex(message); match != nil {
			field := func(template string) string { return string(old.pattern.ExpandString(nil, template, message, match)) }
			partition, err := strconv.ParseUint(field(old.partition), 10, 32)
			a = a.Or(About{Stream: field(old.stream), Partition: uint32(partition), HasPartition: err == nil,
				Subject: field(old.subject), Consumer: field(old.consumer), Detail: old.detail})
		}
	}
	return a
}
