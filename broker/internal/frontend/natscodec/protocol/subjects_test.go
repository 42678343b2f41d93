package protocol

import "testing"

func TestSubjects(t *testing.T) {
	for subject, want := range map[string]bool{"a": true, "a.b": true, "a*.b>": true, "": false, "a.": false, ".a": false, "a..b": false, "*": false, "a.*": false, "a.>": false} {
		if Literal(subject) != want {
			t.Errorf("literal(%q) is not %v", subject, want)
		}
	}
	for filter, want := range map[string]bool{"a": true, ">": true, "*.>": true, "a.>.b": false, "": false, "a..b": false, "a.": false} {
		if ValidFilter(filter) != want {
			t.Errorf("validFilter(%q) is not %v", filter, want)
		}
	}
	for filter, want := range map[string]bool{
		"_INBOX.abcdefghijklmnopqrstuv": true, "_INBOX.abcdefghijklmnopqrstuv.*": true, "_INBOX.>": false, "_INBOX.*.abcdefghijklmnopqrstuv": false,
		"_INBOX.a.abcdefghijklmnopqrstuv": false, "orders.abcdefghijklmnopqrstuv": false, "_INBOX.": false,
	} {
		if PrivateInbox(filter) != want {
			t.Errorf("private(%q) is not %v", filter, want)
		}
	}
}
