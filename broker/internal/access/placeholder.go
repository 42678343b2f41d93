package access

import (
	"path/filepath"
	"regexp"
	"strings"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/auth/creds"
)

// placeholder matches the variables of shells and template engines, such as ${SECRET} or {{ secret }}. Forms that could
// occur by chance inside a random password count only if they are the entire text.
var placeholder = regexp.MustCompile(strings.Join([]string{
	// Anywhere in the text:
	`\$\{[A-Za-z_][\w.-]+(:[^}]*)?\}`, // ${NAME}, ${NAME:-default}
	`\$\([A-Za-z_]\w+\)`,              // $(NAME)
	`\{\{[\w .|-]+\}\}`,               // {{ .name }}

	// Only as the entire text:
	`^[$#%]\{.*\}$`, // ${...}, #{...}, %{...}
	`^\$\(.*\)$`,    // $(...)
	`^\{\{.*\}\}$`,  // {{...}}
	`^\(\(.*\)\)$`,  // ((...))
	`^<%.*%>$`,      // <%...%>
	`^\$+([A-Z_][A-Z0-9_]*|[A-Za-z]\w*_\w+|[A-Za-z]+|(?i:env):\w+)$`, // $NAME, $env:NAME
	`^[\w.-]+\$[A-Z]{2,}(_[A-Z]{3,})+$`,                              // prefix$SOME_NAME
	`^(%\w+%|@+\w+@+|__\w+__|\{\w+\}|<[\w .:/#-]+>)$`,                // %NAME%, @NAME@, __NAME__, {name}, <name>
}, "|"))

// Placeholders returns an error for each secret of a configuration that is an unexpanded placeholder. Everybody who has
// seen the template knows such a secret. The errors do not repeat it.
func Placeholders(cfg *env.Config) (found []*env.FieldError) {
	check := func(field, name, secret string) {
		if placeholder.MatchString(strings.Trim(secret, "\"' \t\r\n")) {
			found = append(found, &env.FieldError{
				Field:  field,
				Reason: name + " is an unexpanded placeholder: Tidewire expands no variables, so give the value itself",
			})
		}
	}
	check("Secret", "cluster.secret", cfg.Secret)
	check("Token", "token", cfg.Token)
	if dir := cfg.CertsPath(); dir != "" && cfg.Secret == "" {
		secret, _ := readSecret(dir) // OpenCerts reports the error
		check("Certs", "the secret in "+filepath.Join(dir, creds.SecretFile), secret)
	}
	return found
}
