package main

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"math/rand/v2"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/gorilla/websocket"
)

const (
	leaseTTL = 90 * time.Second
	// The pages share HTTP connections, as behind a reverse proxy. bench/chat/kvraft.py allows for this number.
	httpConnectionsMax = 4_000
)

type object = map[string]any

// RestDevice calls REST routes and receives over /v1/socket, as the page in examples/browser does.
type restDevice struct {
	*user
	gateway string
	client  *http.Client
	// The session outlives reconnects.
	epoch   string
	leaseID atomic.Value
}

func restDevices(endpoints []string) (func(*user) device, error) {
	client := &http.Client{Transport: &http.Transport{
		MaxConnsPerHost: httpConnectionsMax, MaxIdleConnsPerHost: httpConnectionsMax,
		IdleConnTimeout: 3 * time.Second, DisableCompression: true,
	}}
	return func(u *user) device {
		return &restDevice{user: u, gateway: endpoints[u.index%len(endpoints)], client: client}
	}, nil
}

func (d *restDevice) send(ctx context.Context, m *message) error {
	fields := object{
		"messageId": messageID(m), "senderId": d.id, "senderDeviceId": deviceID,
		"contentType": "CONTENT_TYPE_TEXT", "payload": m.payload, "requestReceipt": *deliveryReceipts,
	}
	if m.group != "" {
		fields["groupId"] = m.group
	} else {
		fields["userId"] = m.recipients[0].id
	}
	body := object{"message": fields, "keepHistory": true, "copyToSender": m.group == ""}
	return d.call(ctx, "POST", "/v1/messages", body, nil)
}

func (d *restDevice) markRead(ctx context.Context, read delivery) error {
	body := object{"deviceId": deviceID, "throughRevision": strconv.FormatUint(read.position, 10)}
	if read.group != "" {
		body["groupId"] = read.group
	} else {
		body["peerId"] = read.sender
	}
	return d.call(ctx, "POST", "/v1/users/"+d.id+"/history:markRead", body, nil)
}

func (d *restDevice) join(ctx context.Context, group string, members []*user) error {
	if d.user != members[0] {
		return nil
	}
	return d.call(ctx, "POST", "/v1/groups", object{
		"group": object{"groupId": group}, "ownerId": d.id, "memberIds": idsOf(members[1:]),
		"requestId": object{"idempotencyKey": []byte("create-" + group)},
	}, nil)
}

func (d *restDevice) receive() error {
	isReconnect := d.epoch != ""
	if err := d.logIn(); err != nil {
		return err
	}
	socket, err := dialGateway("ws://" + d.gateway + "/v1/socket")
	if err != nil {
		return err
	}
	defer socket.Close()
	attach := object{"attachmentId": 1, "userId": d.id, "deviceId": deviceID, "epoch": d.epoch}
	for _, frame := range []object{
		{"authorization": "Bearer " + d.token},
		{"commands": []object{{"attach": attach}}},
		{"watchPresence": object{"viewerId": d.id, "userIds": d.contacts()}},
	} {
		_ = socket.WriteJSON(frame) // the next read reports a failure, with the gateway's reason
	}
	for {
		if err := d.readFrame(socket, isReconnect); err != nil {
			return err
		}
	}
}

type restDelivery struct {
	Seq      uint64 `json:",string"`
	Revision uint64 `json:",string"`
	Message  struct {
		SenderID, GroupID, ContentType string
		Payload                        []byte
		Event                          struct {
			Read *struct {
				ThroughRevision uint64 `json:",string"`
			}
		}
	}
}

func (d *restDevice) readFrame(socket *websocket.Conn, isReconnect bool) error {
	_, text, err := socket.ReadMessage()
	if err != nil {
		return errConnectionLost
	}
	var frame struct {
		Problem *problem
		Events  []struct {
			Attached               *struct{}
			Delivery               *restDelivery
			Closed, CommandRefused *struct{ Reason, Message string }
		}
	}
	if err := json.Unmarshal(text, &frame); err != nil {
		return err
	}
	if frame.Problem != nil {
		return frame.Problem.asError()
	}
	var throughSeq uint64
	for _, event := range frame.Events {
		switch {
		case event.Attached != nil:
			d.connected()
			if isReconnect {
				d.reload()
			}
		case event.Delivery != nil:
			d.handle(event.Delivery)
			throughSeq = event.Delivery.Seq
		case event.Closed != nil:
			return &transient{reason: event.Closed.Reason}
		case event.CommandRefused != nil:
			return kvraftError(event.CommandRefused.Reason, event.CommandRefused.Message, false, 0)
		}
	}
	if throughSeq > 0 {
		acknowledge := object{"attachmentId": 1, "throughSeq": strconv.FormatUint(throughSeq, 10)}
		_ = socket.WriteJSON(object{"commands": []object{{"acknowledge": acknowledge}}})
	}
	return nil
}

func (d *restDevice) handle(received *restDelivery) {
	m := received.Message
	each := delivery{seq: received.Seq, sender: m.SenderID, group: m.GroupID}
	switch {
	case m.Event.Read != nil:
		each.isReceipt, each.position = true, m.Event.Read.ThroughRevision
	case m.ContentType == "CONTENT_TYPE_TEXT":
		each.position, each.payload = received.Revision, m.Payload
	default:
		return
	}
	d.deliver(each)
}

// LogIn registers the device and its push token, and opens a session unless the previous one is still open.
func (d *restDevice) logIn() error {
	path := "/v1/users/" + d.id + "/devices/" + deviceID
	if err := d.persist("PUT", path, object{}, nil); err != nil {
		return err
	}
	if err := d.persist("PUT", path+"/pushToken", object{"provider": "example", "token": d.id}, nil); err != nil {
		return err
	}
	var found struct {
		Session struct{ Epoch string }
		Lease   struct{ LeaseID string }
	}
	if d.epoch != "" {
		if err := d.persist("POST", "/v1/tickets", nil, nil); err != nil {
			return err
		}
		if d.persist("GET", path+"/session", nil, &found) == nil && found.Session.Epoch == d.epoch {
			return nil
		}
	}
	if err := d.persist("POST", "/v1/leases", object{"ttlMs": leaseTTL.Milliseconds()}, &found); err != nil {
		return err
	}
	if d.leaseID.Swap(found.Lease.LeaseID) == nil {
		go d.keepAlive()
	}
	err := d.persist("POST", path+"/session", object{"leaseId": found.Lease.LeaseID}, &found)
	d.epoch = found.Session.Epoch
	return err
}

// KeepAlive starts at a random phase, as for pages that were opened at different times. It ignores failures, because
// an expired lease closes the socket.
func (d *restDevice) keepAlive() {
	for time.Sleep(rand.N(leaseTTL / 4)); ; time.Sleep(leaseTTL / 4) {
		_ = d.persist("POST", "/v1/leases/"+d.leaseID.Load().(string)+":keepAlive", object{}, nil)
	}
}

// Reload makes the reads with which a page catches up after a reconnect.
func (d *restDevice) reload() {
	for _, resource := range []string{"conversations", "contacts", "blocked", "settings"} {
		go func() {
			if err := d.persist("GET", "/v1/users/"+d.id+"/"+resource, nil, nil); err != nil {
				fatal(err)
			}
		}()
	}
}

// Persist retries a call whether or not the socket is open.
func (d *restDevice) persist(method, path string, body object, result any) error {
	for attempt := 0; ; attempt++ {
		err := d.call(context.Background(), method, path, body, result)
		failure, ok := err.(*transient)
		if !ok || failure.reason == "LEASE_NOT_FOUND" {
			return err
		}
		d.workload.meter.failed(failure)
		time.Sleep(failure.delay(attempt))
	}
}

func (d *restDevice) call(ctx context.Context, method, path string, body object, result any) error {
	var encoded []byte
	if body != nil {
		encoded, _ = json.Marshal(body)
	}
	request, err := http.NewRequestWithContext(ctx, method, "http://"+d.gateway+path, bytes.NewReader(encoded))
	if err != nil {
		return err
	}
	request.Header.Set("Authorization", "Bearer "+d.token)
	response, err := d.client.Do(request)
	if err != nil {
		return errConnectionLost
	}
	defer response.Body.Close()
	if response.StatusCode/100 != 2 {
		return problemOf(response).asError()
	}
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return errConnectionLost
	}
	if result == nil {
		return nil
	}
	return json.Unmarshal(text, result)
}
