package main

import "encoding/base64"

// Payloads for a client that sends text.

// SendAsText shortens the payloads, so that their text has the size that the other systems carry.
func sendAsText() { *payloadBytes = max(9, base64.StdEncoding.DecodedLen(*payloadBytes)) }

func asText(payload []byte) string { return base64.StdEncoding.EncodeToString(payload) }

// FromText ignores an error, because the ledger reports a wrong payload.
func fromText(text string) []byte {
	payload, _ := base64.StdEncoding.DecodeString(text)
	return payload
}
