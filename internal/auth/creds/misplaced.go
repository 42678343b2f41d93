package creds

import (
	"errors"
	"regexp"
	"slices"
)

// tokenText matches a token by its id and its secret, also if its first or last part is missing or mistyped. It is
// narrower than secretPart, because the name of a client may be a long serial number. It matches a JWT by its first two
// parts, which begin with the base64 of an opening brace.
var tokenText = regexp.MustCompile(
	`(tw_)?[A-Z2-7]{8}_[A-Z2-7]{26}[A-Z2-7_]*|e[wy][\w-]{14,}\.(eyJ|eyA|ewo|ew0)[\w-]*(\.[\w-]*)?`)

var errMisplaced = errors.New(
	"a token stands where a name belongs: give the name of its client, which `tidewire token ls` shows")

// NoToken returns an error if one of the texts contains a token. The error does not repeat the text.
func NoToken(texts ...string) error {
	if slices.ContainsFunc(texts, tokenText.MatchString) {
		return errMisplaced
	}
	return nil
}

// NoTokenInStream returns an error if the name or a subject of a new stream contains a token.
func NoTokenInStream(name string, subjects []string) error {
	if NoToken(name) != nil || NoToken(subjects...) != nil {
		return errors.New("a token stands in the name or the subjects of the stream, where other clients would see it")
	}
	return nil
}

// HideTokens returns text with a placeholder for each token in it.
func HideTokens(text string) string { return tokenText.ReplaceAllLiteralString(text, "(a token)") }
