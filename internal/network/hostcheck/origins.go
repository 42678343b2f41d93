package hostcheck

import (
	"fmt"
	"net/url"
	"strings"
	"unicode"
)

// Origins parses a list of origins with commas between them. It returns them as a browser writes them in the header Origin.
func Origins(list string) (origins []string, err error) {
	for text := range strings.SplitSeq(list, ",") {
		text = strings.TrimSpace(text)
		if text == "" {
			continue
		}
		origin := strings.TrimSuffix(strings.ToLower(text), "/")
		u, err := url.Parse(origin)
		if err != nil || u.Hostname() == "" || origin != u.Scheme+"://"+u.Host || strings.HasSuffix(origin, ":") ||
			strings.ContainsFunc(text, func(r rune) bool { return r == '*' || r > unicode.MaxASCII }) {
			return nil, fmt.Errorf(
				"%q is not an origin: give the scheme, the complete host name in ASCII and the port, without a path or a *, "+
					"such as https://shop.example.org or http://localhost:5173", text)
		}
		origins = append(origins, strings.TrimSuffix(origin, map[string]string{"http": ":80", "https": ":443"}[u.Scheme]))
	}
	return origins, nil
}
