// Package actor carries the name of the user who asks for a change from the front end to the catalog, for the timeline.
// No decision may depend on it.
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
