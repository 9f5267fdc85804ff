package main

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

// ServeMarker is a gateway that responds to every call with bob's read marker.
func serveMarker(w http.ResponseWriter, r *http.Request) {
	socket, _ := new(websocket.Upgrader).Upgrade(w, r, nil)
	found := &kvraftv1.GetConversationResponse{ReadMarkers: []*kvraftv1.ReadMarker{{UserId: "bob", ReadRevision: 7}}}
	outcome := &kvraftv1.ConnectDeviceResponse_Result_Response{Response: encode(found)}
	for {
		_, encoded, err := socket.ReadMessage()
		frame, response := &kvraftv1.ConnectDeviceRequest{}, &kvraftv1.ConnectDeviceResponse{}
		if err != nil || proto.Unmarshal(encoded, frame) != nil {
			return
		}
		for _, call := range frame.Calls {
			response.Results = append(response.Results, &kvraftv1.ConnectDeviceResponse_Result{Id: call.Id, Outcome: outcome})
		}
		_ = socket.WriteMessage(websocket.BinaryMessage, encode(response))
	}
}

// WithoutReceipt returns ann's device, and a message of hers that bob has read.
func withoutReceipt(t *testing.T) (*protocolDevice, *message) {
	gateway := httptest.NewServer(http.HandlerFunc(serveMarker))
	t.Cleanup(gateway.Close)
	w := newWorkload(256)
	newDevice, _ := protocolDevices([]string{gateway.Listener.Addr().String()})
	ann, bob := w.addUser("ann", "", newDevice), w.addUser("bob", "", newDevice)
	if err := w.connect(1); err != nil {
		t.Fatal(err)
	}
	m := &message{ctx: t.Context(), sender: ann, recipients: []*user{bob}}
	w.ledger.expect(m)
	w.ledger.accepted(m)
	w.ledger.arrived("bob", delivery{seq: 1, sender: "ann", position: 7})
	w.ledger.markedRead(m, "bob")
	return ann.device.(*protocolDevice), m
}

func TestASynchronizeEventReplacesAReceipt(t *testing.T) {
	d, m := withoutReceipt(t)
	frame := &kvraftv1.ConnectDeviceResponse{}
	text := `deliveries { ephemeral: true message { event { synchronize {} } } }`
	if err := errors.Join(prototext.Unmarshal([]byte(text), frame), d.handle(frame)); err != nil {
		t.Fatal(err)
	}
	select {
	case <-m.complete:
	case <-time.After(defaultPatience):
		t.Fatal("the message is incomplete")
	}
	d.deliver(delivery{sender: "bob", isReceipt: true, position: 7})
	if got := d.workload.report().Verdict; got != (verdict{Recovered: 1, Redelivered: 1}) {
		t.Errorf("got %+v", got)
	}
}

func TestAReceiptWithoutItsMarkerIsLostAndNamed(t *testing.T) {
	d, m := withoutReceipt(t)
	d.workload.ledger.foundMarker(m, "bob", 6)
	d.workload.ledger.abandon(m)
	got := d.workload.report()
	isNamed := strings.Contains(strings.Join(got.Findings, "\n"), "lost: read receipt of bob for message 0 from ann")
	if got.Verdict != (verdict{Lost: 1, Unfinished: 1}) || !isNamed {
		t.Errorf("got %+v", got)
	}
}
