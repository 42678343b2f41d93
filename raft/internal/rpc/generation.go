package rpc

// After Recover, the former members of a group can still elect a leader, in any term. So a recovered group gets a new
// generation, and its requests carry that in the upper bits of the group's number. A node refuses other generations.

// GenerationShift is the position of the generation in a group's number.
const GenerationShift = 48

// SplitGroup separates the number in a request into the group and the generation of the sender.
func SplitGroup(id uint64) (group uint64, generation uint16) {
	return id & (1<<GenerationShift - 1), uint16(id >> GenerationShift)
}

// IsCatalog reports whether id is the catalog's group, of any generation.
func IsCatalog(id uint64) bool {
	group, _ := SplitGroup(id)
	return group == 0
}
