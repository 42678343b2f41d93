package auth

import (
	"encoding/base64"
	"encoding/binary"
	"hash/crc32"
	"slices"
	"strings"
)

// A JWT can list many groups, which makes its principal long. Before a principal is stored, Shorten replaces the
// groups that no ACL or quota mentions by short digests.

// digestsMark begins the last part of a principal from Shorten. The rest of that part is base64, with 4 bytes for each
// omitted group: the CRC-32 of its case-folded name. No name has a *, so a build that does not know the part takes it
// for a group without rules.
const digestsMark = "*"

// Shorten returns a principal for storage. It keeps the names of the groups that are Relevant, and only a digest of each
// other group. A later deny for such a group applies to the result. A later allow does not, because digests can collide.
func Shorten(principal string, rules []Rule, quotas []Quota) string {
	relevant := Relevant(principal, rules, quotas)
	kept := strings.Split(relevant, nameSeparator)
	var digests []byte
	for name := range strings.SplitSeq(principal, nameSeparator) {
		if !slices.Contains(kept, name) {
			digests = binary.BigEndian.AppendUint32(digests, digestOf(name))
		}
	}
	if digests == nil {
		return relevant
	}
	return relevant + nameSeparator + digestsMark + base64.RawStdEncoding.EncodeToString(digests)
}

func digestOf(name string) uint32 { return crc32.ChecksumIEEE([]byte(fold(name))) }

// digestedNames returns those names in the rules whose digests are in a principal that Shorten has returned.
func digestedNames(rules []Rule, principal string) (names []string) {
	_, text, shortened := strings.Cut(principal, nameSeparator+digestsMark)
	if !shortened {
		return nil
	}
	digests, _ := base64.RawStdEncoding.DecodeString(text) // if the text is corrupt, use the digests before the error
	has := make(map[uint32]bool)
	for ; len(digests) >= 4; digests = digests[4:] {
		has[binary.BigEndian.Uint32(digests)] = true
	}
	for i := range rules {
		if who := rules[i].Who; has[digestOf(who)] {
			names = append(names, who)
		}
	}
	return names
}
