package scope

// Intent says what a client wants to do with a consumer.
type Intent int

// The intents. All but the first are those of the admin API.
const (
	ToJoin   Intent = iota
	ToCreate        // an existing consumer must stay as it is
	ToUpdate
)
