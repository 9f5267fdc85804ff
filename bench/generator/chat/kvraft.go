package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/gorilla/websocket"
)

// What both of kvraft's routes have in common.

const deviceID = "phone"

// MessageID has the length of the UUID that a page sends.
func messageID(m *message) string {
	return fmt.Sprintf("00000000-0000-4000-8000-%012x", m.number)
}

func idsOf(users []*user) (ids []string) {
	for _, u := range users {
		ids = append(ids, u.id)
	}
	return ids
}

// KvraftError classifies an error. isUnavailable is whether its status means overload, a timeout or no leader.
func kvraftError(reason, detail string, isUnavailable bool, retryAfter time.Duration) error {
	// A new cell can lack the token's issuer for a moment, and a session can expire under load.
	retried := []string{"CREDENTIALS_INVALID", "NOT_LEADER", "SESSION_EXPIRED", "SESSION_CLOSED", "LEASE_NOT_FOUND"}
	// A conversation's first message can reach a recipient before the sender's history in another cell has it.
	retried = append(retried, "CONVERSATION_NOT_FOUND")
	if !isUnavailable && !slices.Contains(retried, reason) {
		return fmt.Errorf("%s: %s", reason, detail)
	}
	return &transient{reason: reason, retryAfter: retryAfter}
}

func dialGateway(url string, subprotocols ...string) (*websocket.Conn, error) {
	dialer := websocket.Dialer{HandshakeTimeout: 30 * time.Second, Subprotocols: subprotocols}
	socket, response, err := dialer.Dial(url, nil)
	switch {
	case err == nil:
		return socket, nil
	case response != nil:
		return nil, problemOf(response).asError()
	default:
		return nil, &transient{reason: "CONNECT_FAILED"}
	}
}

// Problem is the gateway's error document.
type problem struct {
	Status         int
	Reason, Detail string
	retryAfter     time.Duration
}

func problemOf(response *http.Response) *problem {
	p := &problem{Status: response.StatusCode, Reason: response.Status}
	_ = json.NewDecoder(response.Body).Decode(p) // the status suffices
	seconds, _ := strconv.Atoi(response.Header.Get("Retry-After"))
	p.retryAfter = time.Duration(seconds) * time.Second
	return p
}

func (p *problem) asError() error {
	isUnavailable := slices.Contains([]int{408, 429, 502, 503, 504}, p.Status)
	return kvraftError(p.Reason, p.Detail, isUnavailable, p.retryAfter)
}
