package bearer

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/internal/auth/creds"
)

const lifetime = 5 * time.Minute

var serial atomic.Int64

// jwt returns a token that an issuer has made at that time of its clock. The keeper checks no signature.
func jwt(issued time.Time) string {
	return jwtWith(fmt.Sprintf(`"iat":%d,"exp":%d`, issued.Unix(), issued.Add(lifetime).Unix()))
}

func jwtWith(claims string) string {
	part := base64.RawURLEncoding.EncodeToString
	return part([]byte(`{"alg":"ES256"}`)) + "." + part(fmt.Appendf(nil, `{"jti":"%d",%s}`, serial.Add(1), claims)) + ".c2lnbmF0dXJl"
}

func get(t *testing.T, k *Keeper) Token {
	t.Helper()
	token, err := k.Get(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return token
}

// TestSchedule: for each kind of source and each error of the clock, the next token is there before the last one expires.
func TestSchedule(t *testing.T) {
	for _, source := range []struct {
		name      string
		age, keep time.Duration // of its first token; until which age it returns a token again
		noIssued  bool
	}{
		{name: "new each time"},
		{name: "new each time, without iat", noIssued: true},
		{name: "oauth2.ReuseTokenSource", keep: lifetime - 10*time.Second},
		{name: "oauth2.ReuseTokenSource with an old token", age: lifetime - 15*time.Second, keep: lifetime - 10*time.Second},
		{name: "kubelet", age: lifetime * 79 / 100, keep: lifetime * 80 / 100},
	} {
		for _, skew := range []time.Duration{0, 50 * time.Second, -50 * time.Second, 3 * time.Minute, -3 * time.Minute, 24 * time.Hour, -24 * time.Hour} {
			if source.noIssued && skew > 0 {
				continue // nothing tells the client the lifetime
			}
			t.Run(fmt.Sprintf("%s/issuer ahead by %v", source.name, skew), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					var made int
					var text string
					issued := time.Now().Add(skew - source.age)
					k := New(func(context.Context) (string, error) {
						if now := time.Now().Add(skew); text == "" || now.Sub(issued) >= source.keep {
							if text != "" {
								issued = now
							}
							if made, text = made+1, jwt(issued); source.noIssued {
								text = jwtWith(fmt.Sprintf(`"exp":%d`, issued.Add(lifetime).Unix()))
							}
						}
						return text, nil
					}, nil)
					defer k.Close()
					token := get(t, k)
					for end := time.Now().Add(10 * lifetime); time.Now().Before(end); {
						next, _ := k.Next(t.Context(), token)
						if left := token.expires.Sub(time.Now().Add(skew)); left < 5*time.Second {
							t.Fatalf("the next token came when the last one had %v left", left)
						}
						token = next
					}
					if made > 42 && !source.noIssued {
						t.Errorf("the issuer made %d tokens in 10 lifetimes", made)
					}
				})
			})
		}
	}
}

// TestOneCallForAll: many connections cause one call of the source for each token.
func TestOneCallForAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int64
		k := New(func(context.Context) (string, error) {
			calls.Add(1)
			time.Sleep(time.Second)
			return jwt(time.Now()), nil
		}, nil)
		defer k.Close()
		var all sync.WaitGroup
		for range 20 {
			all.Go(func() {
				token, _ := k.Get(t.Context())
				for range 3 {
					token, _ = k.Next(t.Context(), token)
				}
			})
		}
		if all.Wait(); calls.Load() != 4 {
			t.Errorf("%d calls for 4 tokens", calls.Load())
		}
	})
}

// TestBrokenSource: while a source fails or hangs, the old token serves at once. The keeper recovers when the source does.
func TestBrokenSource(t *testing.T) {
	errDown := errors.New("down")
	for _, hangs := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			var broken atomic.Bool
			var calls, reports atomic.Int64
			release := make(chan struct{})
			k := New(func(context.Context) (string, error) {
				if !broken.Load() {
					return jwt(time.Now()), nil
				}
				if calls.Add(1); hangs {
					<-release // it ignores its context
				}
				return "", fmt.Errorf("%w: it said %s", errDown, jwt(time.Now()))
			}, func(error) { reports.Add(1) })
			defer k.Close()
			first, _ := k.Next(t.Context(), get(t, k))
			broken.Store(true)
			renewed := make(chan Token)
			go func() {
				next, _ := k.Next(t.Context(), first)
				renewed <- next
			}()
			for range 29 {
				time.Sleep(lifetime / 30)
				if before := time.Now(); get(t, k) != first || time.Since(before) > 0 {
					t.Fatalf("hangs=%v: Get waited, or lost the token", hangs)
				}
			}
			time.Sleep(lifetime / 30)
			_, err := k.Get(t.Context())
			if want := map[bool]error{false: errDown, true: errSilent}[hangs]; !errors.Is(err, want) || strings.Contains(err.Error(), "eyJ") {
				t.Errorf("after the expiry: %v", err)
			}
			if most := map[bool]int64{false: 30, true: maxCalls}[hangs]; calls.Load() > most || reports.Load() != 1 {
				t.Errorf("hangs=%v: %d calls and %d reports", hangs, calls.Load(), reports.Load())
			}
			broken.Store(false)
			close(release)
			before := time.Now()
			if <-renewed == first || time.Since(before) > 15*time.Second {
				t.Errorf("hangs=%v: a new token came after %v", hangs, time.Since(before))
			}
		})
	}
}

// TestRefusals: the first refusal brings a new token at once. If nodes refuse all tokens, the issuer is not flooded.
func TestRefusals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int64
		k := New(func(context.Context) (string, error) { calls.Add(1); return jwt(time.Now()), nil }, nil)
		defer k.Close()
		first := get(t, k)
		if _ = k.Refused(first); get(t, k) == first {
			t.Error("Get returns the refused token")
		}
		for range 6000 {
			_ = k.Refused(get(t, k))
			time.Sleep(10 * time.Millisecond)
		}
		if calls.Load() > 12 {
			t.Errorf("%d calls in a minute", calls.Load())
		}
	})
}

// TestIdle: a keeper that nobody uses asks nothing, and does not return its expired token later.
func TestIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int64
		k := New(func(context.Context) (string, error) { calls.Add(1); return jwt(time.Now()), nil }, nil)
		first := get(t, k)
		time.Sleep(lifetime - time.Second)
		if get(t, k) == first || calls.Load() != 2 {
			t.Errorf("the old token, or %d calls", calls.Load())
		}
	})
}

func TestFile(t *testing.T) {
	token, own := jwt(time.Now()), creds.NewToken(creds.Fingerprint{}).String()
	wide := func(s string) string { return strings.Join(strings.Split(s, ""), "\x00") + "\x00" }
	path := filepath.Join(t.TempDir(), "token")
	for _, x := range []struct{ content, want, complaint string }{
		{content: token, want: token},
		{content: "\xEF\xBB\xBF" + token + "\r\n", want: token},
		{content: "\xFF\xFE" + wide(token+"\r\n"), complaint: "is in UTF-16: save it in UTF-8"},
		{content: " " + own + "\n", want: own},
		{content: wide(token), complaint: "not a token"},
		{content: "\n", complaint: "empty"},
		{content: token[:40], complaint: "cut off"},
		{content: own[:50], complaint: "four parts"},
		{content: token + strings.Repeat("A", creds.MaxJWT), complaint: "limit"},
		{content: strings.Repeat("A", 1<<20), complaint: "too large"},
	} {
		if err := os.WriteFile(path, []byte(x.content), 0o600); err != nil {
			t.Fatal(err)
		}
		k := New(File(path), nil)
		got, err := k.Get(t.Context())
		if said := fmt.Sprint(err); got.Text != x.want || !strings.Contains(said, x.complaint) || strings.Contains(said, token[:20]) {
			t.Errorf("%.50q: got %q, %v", x.content, got.Text, err)
		}
	}
	for _, text := range []string{token, token[:30], own} {
		if _, err := File(text)(t.Context()); err == nil || strings.Contains(err.Error(), text[:20]) {
			t.Errorf("a token as the path: %v", err)
		}
	}
}

// Each token reaches the source when two thirds of its lifetime are over.
func TestLateTokens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var text string
		var made time.Time
		k := New(func(context.Context) (string, error) {
			if text == "" || time.Since(made) > lifetime/6 {
				text, made = jwt(time.Now().Add(-lifetime*2/3)), time.Now()
			}
			return text, nil
		}, nil)
		defer k.Close()
		for i, old := 0, get(t, k); i < 5; i++ {
			next, err := k.Next(t.Context(), old)
			if err != nil || !time.Now().Before(old.expires) {
				t.Fatalf("token %d has expired before the next one came: %v", i, err)
			}
			old = next
		}
	})
}
