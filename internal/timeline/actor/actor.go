// Package actor stores a user's name in a context. A front end sets the name, and the timeline shows it with each change
// that the request makes. Do not use it for authorization or any other decision.
package actor

import "context"

// Autopilot is the name under which the autopilot makes its changes.
const Autopilot = "autopilot"

type key struct{}

// With returns a context whose changes are those of a user.
func With(ctx context.Context, user string) context.Context {
	return context.WithValue(ctx, key{}, user)
}

// Of returns the user of a context; "" if the node acts by itself.
func Of(ctx context.Context) string {
	user, _ := ctx.Value(key{}).(string)
	return user
}
