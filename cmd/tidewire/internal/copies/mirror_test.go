package copies

import (
	"fmt"
	"net"
	"strings"
	"testing"
)

func TestWithoutSecrets(t *testing.T) {
	for given, want := range map[string]string{"nats://a:1": "nats://a:1", "tls://me:p,@ss@a:1": "tls://a:1", "nats://token@a,nats://token@b": "nats://b"} {
		if got := withoutSecrets(given); got != want {
			t.Errorf("%s: %s, want %s", given, got, want)
		}
	}
}

func TestKafkaURL(t *testing.T) {
	for text, want := range map[string]string{
		"kafka://a":                        "{false   [a:9092]}",
		"kafka+tls://u:p%2C,@x@a:1, [::1]": "{true u p,,@x [a:1 [::1]:9092]}",
		"kafka://a:1,kafka://b:2":          "{false   [a:1 b:2]}",
		"kafka://":                         "", "kafka://a,": "", "kafka://a:65536": "", "kafka://a/topic": "", "kafkas://a": "",
		"kafka://a,kafka+tls://b": "", "kafka://u:p@a,kafka://u:p@b": "",
	} {
		if got, ok := parseKafkaURL(text); ok != (want != "") || ok && fmt.Sprint(got) != want {
			t.Errorf("%s: %v, %t", text, got, ok)
		}
	}
}

// The brokers of a URL are addresses, and come from the part that messages show.
func FuzzKafkaURL(f *testing.F) {
	f.Add("kafka+tls://u:p%2C@a:1,[::1]")
	f.Fuzz(func(t *testing.T, text string) {
		got, ok := parseKafkaURL(text)
		for _, broker := range got.brokers {
			if host, _, err := net.SplitHostPort(broker); ok && (err != nil || !strings.Contains(withoutSecrets(text), host)) {
				t.Errorf("%q has the broker %q: %v", text, broker, err)
			}
		}
	})
}
