# Prints the variables or outputs of the module as a Markdown table, from files that `terraform fmt` has formatted:
#
#	awk -f variables.awk aws/variables.tf

function text(line) { # the value of an assignment
	sub(/^[^=]*= */, "", line)
	return line
}
/^(variable|output) / {
	name = $2
	gsub(/"/, "", name)
	description = value = ""
	if (!rows++) print $1 == "variable" ? "| variable | default | meaning |\n|---|---|---|" : "| output | meaning |\n|---|---|"
	kind = $1
}
/^  description *=/ {
	description = text($0)
	gsub(/^"|"$/, "", description)
	gsub(/\\"/, "\"", description)
}
/^  default *=/ { value = text($0) }
/^}/ {
	if (kind == "variable") print "| `" name "` | " (value == "" ? "must be set" : value == "null" || value == "[]" || value == "{}" ? "" : "`" value "`") " | " description " |"
	if (kind == "output") print "| `" name "` | " description " |"
	kind = ""
}
