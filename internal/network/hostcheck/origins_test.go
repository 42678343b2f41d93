package hostcheck

import (
	"slices"
	"testing"
)

func TestOrigins(t *testing.T) {
	got, err := Origins(" HTTPS://Shop.example:443/, http://localhost:5173,,http://[::1]:80,http://a:8080")
	if want := []string{"https://shop.example", "http://localhost:5173", "http://[::1]", "http://a:8080"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v", got, err)
	}
	for _, bad := range []string{"*", "null", "shop.example", "localhost:5173", "https://*.example", "https://a/b", "https://u@a", "https://a?b", "https://a:", "https://é.example",
		"https://a https://b"} {
		if got, err := Origins(bad); err == nil {
			t.Errorf("%q is read as %q", bad, got)
		}
	}
}
