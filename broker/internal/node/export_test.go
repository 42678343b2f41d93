package node

var ReloadableFields = reloadable
