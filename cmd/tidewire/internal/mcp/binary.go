package mcp

import "strings"

const moreOfBinary = "A key, header or value of which 0 bytes are shown is binary, so it cannot be searched for secrets. " +
	"Only the user can change that, by starting `tidewire mcp` with --allow-binary."

// withholdBinary empties the key, the value and the header values of a printed record if they are binary, because
// newText cannot search them for secrets. They keep their sizes, so the answer lists them as left out. It reports
// whether it has emptied any.
func withholdBinary(record object) (found bool) {
	encoding, _ := record.get("encoding").(text)
	for i, m := range record {
		switch v := m.value.(type) {
		case list:
			for _, header := range v {
				found = withholdBinary(header.(object)) || found
			}
		case text:
			inBase64 := strings.HasSuffix(m.name, "_base64") || (m.name == "value" && encoding.start == "base64")
			if inBase64 || hasWideSecret(v.start) {
				record[i].value = text{bytes: v.bytes}
				found = true
			}
		}
	}
	return found
}

// hasWideSecret reports whether s has a secret in UTF-16 or UTF-32. Such a text can be valid UTF-8, with zero bytes between
// its letters.
func hasWideSecret(s string) bool {
	narrow := strings.ReplaceAll(s, "\x00", "")
	return narrow != s && newText(narrow).start != narrow
}
