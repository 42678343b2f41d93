package auth

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
)

// Limit is one thing that a quota limits.
type Limit int

// The limits. The first four are rates, and count for each second.
const (
	PublishBytes Limit = iota
	PublishRecords
	ReadBytes
	ReadRecords
	Connections   // to each node
	Subscriptions // at each node
	Streams
	Consumers
	StoredBytes
	limits
)

var limitNames = [limits]string{"publish_bytes", "publish_records", "read_bytes", "read_records", "connections",
	"subscriptions", "streams", "consumers", "stored_bytes"}

// String returns the name that the limit has in the admin API, in metrics and in errors.
func (l Limit) String() string { return limitNames[l] }

// Amounts has a number for each Limit. In JSON it is an object with the names of the limits.
type Amounts [limits]uint64

// MarshalJSON implements json.Marshaler.
func (a Amounts) MarshalJSON() ([]byte, error) {
	named := map[string]uint64{}
	for l, n := range a {
		if n > 0 {
			named[limitNames[l]] = n
		}
	}
	return json.Marshal(named)
}

// UnmarshalJSON implements json.Unmarshaler. It refuses a limit that this version does not know.
func (a *Amounts) UnmarshalJSON(data []byte) error {
	var named map[string]uint64
	if err := json.Unmarshal(data, &named); err != nil {
		return err
	}
	*a = Amounts{}
	for name, n := range named {
		l := slices.Index(limitNames[:], name)
		if l < 0 {
			return fmt.Errorf("%w: this version does not know the limit %q", ErrQuota, name)
		}
		a[l] = n
	}
	return nil
}

// Quota limits what a client may use, or all members of a role together. A client is held to its own quota and to those
// of all its roles.
type Quota struct {
	Who    string  `json:"who"`
	Limits Amounts `json:"limits"` // 0: no limit
}

// MaxAmount is the highest limit. JSON and floating point numbers hold it exactly.
const MaxAmount = 1 << 53

// ErrQuota means that a cluster cannot have a quota.
var ErrQuota = errors.New("invalid quota")

// Check returns an error that unwraps to ErrQuota if a cluster cannot have the quota.
func (q *Quota) Check() error {
	switch err := checkName(q.Who); {
	case q.Who == Everyone:
		return fmt.Errorf(
			"%w: * cannot have one, because it would also hold back the administrators: name a client or a role",
			ErrQuota)
	case err != nil:
		return fmt.Errorf("%w: %w", ErrQuota, err)
	case q.Limits == Amounts{}:
		return fmt.Errorf("%w: it has no limit: give at least one, or remove the quota", ErrQuota)
	}
	if l := slices.IndexFunc(q.Limits[:], func(n uint64) bool { return n > MaxAmount }); l >= 0 {
		return fmt.Errorf("%w: %s is %d, and can be at most %d", ErrQuota, Limit(l), q.Limits[l], MaxAmount)
	}
	return nil
}

// Holders returns the names to which a quota of who applies: who itself, its direct and indirect members, and the other
// spellings that these names have in the rules.
func Holders(rules []Rule, who string) []string {
	members := roles{}
	for i := range rules {
		if r := &rules[i]; r.Effect == Member {
			members[r.Role] = append(members[r.Role], r.Who)
		}
	}
	names := slices.DeleteFunc(members.of(who), func(name string) bool { return name == Everyone })
	return append(names, otherSpellings(rules, names)...)
}
