package main

import (
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

// OptionsOf returns the flags that are set in a request, and whether it has a request ID.
func optionsOf(m protoreflect.Message) (names []string) {
	for field, value := range m.Range {
		if field.Kind() == protoreflect.BoolKind || field.Name() == "request_id" {
			names = append(names, field.JSONName())
		} else if field.Name() == "message" {
			names = append(names, optionsOf(value.Message())...)
		}
	}
	return slices.Sorted(slices.Values(names))
}

func TestDeviceMakesTheCallsOfTheSDK(t *testing.T) {
	check := func(err error) {
		if err != nil {
			t.Error(err)
		}
	}
	seen := make(chan string, 1_000)
	gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		socket, _ := new(websocket.Upgrader).Upgrade(w, r, nil)
		for {
			_, encoded, err := socket.ReadMessage()
			frame, response := &kvraftv1.ConnectDeviceRequest{}, &kvraftv1.ConnectDeviceResponse{}
			if err != nil || proto.Unmarshal(encoded, frame) != nil {
				return
			}
			if frame.AcknowledgeThroughSeq > 0 {
				seen <- "acknowledgement"
			}
			for _, call := range frame.Calls {
				kind, _ := protoregistry.GlobalTypes.FindMessageByURL("kvraft.v1." + call.Method + "Request")
				request := kind.New()
				check(proto.Unmarshal(call.Request, request.Interface()))
				seen <- strings.Join(append([]string{call.Method}, optionsOf(request)...), " ")
				response.Results = append(response.Results, &kvraftv1.ConnectDeviceResponse_Result{Id: call.Id})
			}
			_ = socket.WriteMessage(websocket.BinaryMessage, encode(response))
		}
	}))
	defer gateway.Close()
	w, ctx := newWorkload(256), t.Context()
	w.isRealistic = true
	newDevice, _ := protocolDevices([]string{gateway.Listener.Addr().String()})
	d := w.addUser("ann", "", newDevice).device.(*protocolDevice)
	check(w.connect(1))
	check(d.settle(ctx))
	for len(seen) > 0 {
		<-seen
	}
	deliver := func(seq uint64, m *kvraftv1.Message) {
		each := &kvraftv1.Delivery{Seq: seq, Ephemeral: seq == 0, Message: m, Unread: &kvraftv1.Unread{}}
		check(d.handle(&kvraftv1.ConnectDeviceResponse{Deliveries: []*kvraftv1.Delivery{each}}))
	}
	for round := range uint64(15) {
		deliver(2*round+1, &kvraftv1.Message{ContentType: kvraftv1.ContentType_CONTENT_TYPE_TEXT})
		check(d.markRead(ctx, delivery{sender: "bob"}))
		check(d.send(ctx, &message{recipients: []*user{{id: "bob"}}}))
		deliver(2*round+2, &kvraftv1.Message{Receipt: &kvraftv1.Receipt{}})
		deliver(0, &kvraftv1.Message{ContentType: kvraftv1.ContentType_CONTENT_TYPE_EVENT})
		if call := d.advance(time.Duration(round+1) * messageInterval); call != nil {
			check(call(ctx))
		}
	}
	var want struct{ Calls map[string]int }
	encoded, err := os.ReadFile("sdk_calls.json")
	check(err)
	check(json.Unmarshal(encoded, &want))
	got := map[string]int{}
	for len(seen) > 0 {
		got[<-seen]++
	}
	if !maps.Equal(got, want.Calls) {
		t.Errorf("got %v, want %v", got, want.Calls)
	}
}
