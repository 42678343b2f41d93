package explain

// configEntries are the errors in a node's configuration (internal/config).
var configEntries = []Entry{
	{2100, "the configuration cannot be read",
		"The file in --config or TIDEWIRE_CONFIG is missing, is a directory, is not readable for this user, or is too large for a " +
			"configuration.",
		"Give the path of a file that this user can read. `tidewire config check FILE` tests it."},
	{2101, "the configuration is not YAML",
		"The file is not valid YAML at the line and column that the message names. " +
			"Often the reason is a tab, a missing space after a colon, or an unclosed quote. " +
			"The text must be UTF-8, or UTF-16 with a byte-order mark.",
		"Correct that line. `tidewire config example` prints a file to start from."},
	{2102, "unknown setting",
		"A key in the file, or an environment variable whose name looks like a setting, is not a setting. " +
			"The node does not ignore it, because a limit with a misspelt name would have no effect. " +
			"For a variable that may belong to another application, the node only logs a warning.",
		"Correct the name as suggested, or remove it. `tidewire config example` lists every setting."},
	{2103, "a value of the wrong type",
		"The value is not what the setting takes: a number, a duration, a number of bytes, or one of a few words. " +
			"Or the value is ambiguous, such as 500.000.",
		"Write the value as the message says. Durations are written 30s, 10m, 36h, 7d or 2w, and bytes 4096, 64KiB, 500MB or 10GiB. " +
			"Numbers have no thousands separators. Switches are true or false."},
	{2104, "a value out of its range",
		"The value is below the minimum or above the maximum of the setting. The message names that limit.",
		"Choose a value in the range. docs/reference/configuration.md lists the ranges of all settings."},
	{2105, "a setting is given twice",
		"The file has the same key twice, perhaps once in a section and once written with a dot.",
		"Keep one of them. The message names both places."},
	{2106, "settings contradict each other",
		"Each value is allowed, but not together with the others. For example, others can reach the address, but insecure is not set. " +
			"Or the memory budgets add up to more than the limit allows. Or a required setting is missing.",
		"Do as the message says. It names the settings, their values, and which of them to change."},
}
