// Package access has the commands about identities and what they may do: acl, cert, client, quota and token.
package access
