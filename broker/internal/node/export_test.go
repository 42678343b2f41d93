package node

var ReloadableFields = reloadable

// StartIn is Start in other cgroups than those of the process.
var StartIn = start
