package console

import (
	"strings"
	"testing"
)

func TestPolicyNamesOnlyTheTokenEndpoint(t *testing.T) {
	for endpoint, want := range map[string]string{
		"https://login.example/t/token?p=people#x":      " https://login.example/t/token",
		"http://user@127.0.0.1:8080/token":              " http://127.0.0.1:8080/token",
		"https://login.example/t; script-src *, 'x' \"": " https://login.example/t%3B%20script-src%20%2A%2C%20%27x%27%20%22",
		"":                                 "",
		"https://*.example/token":          "",
		"https://login.example;sandbox/":   "",
		"https://login.example/a\nb":       "",
		"data:text/plain,https://example/": "",
	} {
		if got := policy([]string{endpoint}); got != strings.Replace(policy(nil), "connect-src 'self'", "connect-src 'self'"+want, 1) {
			t.Errorf("%q: %s", endpoint, got)
		}
	}
}
