package auth

import "sync"

const (
	// fewRules is how many rules Casbin looks at for every decision. It takes 1 to 2 µs for each, and a node decides on its event loops.
	fewRules = 4
	// mostParts is how many clients' parts of a policy are kept. Each takes some 20 KB, and 50 µs to make.
	mostParts = 256
)

// parts are smaller policies, each with only the rules that can concern one client.
type parts struct {
	mu sync.Mutex
	of map[string]*Policy // by the name of the client
}

// about returns a policy that decides about who as p does, and has only the rules that concern who.
func (p *Policy) about(who string) *Policy {
	if len(p.all) <= fewRules {
		return p
	}
	p.parts.mu.Lock()
	defer p.parts.mu.Unlock()
	if part := p.parts.of[who]; part != nil {
		return part
	}
	rules := Concerning(p.all, who)
	if len(rules) == len(p.all) {
		return p
	}
	part, err := NewPolicy(p.Version, rules)
	if err != nil {
		return p // cannot happen, as p has the same rules
	}
	part.all = nil // it is small enough
	if p.parts.of == nil || len(p.parts.of) >= mostParts {
		p.parts.of = make(map[string]*Policy)
	}
	p.parts.of[who] = part
	return part
}
