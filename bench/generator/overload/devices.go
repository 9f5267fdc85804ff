package main

import (
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/gorilla/websocket"
	"google.golang.org/protobuf/proto"

	pb "kvraft.dev/go/kvraft/v1"
)

// The calls of a connection that the gateway runs at a time.
const deviceCallsMax = 16

// Device is a sender's WebSocket to the gateway.
type device struct {
	socket *websocket.Conn
	// Has an element for each unanswered call.
	running chan struct{}
	mutex   sync.Mutex
	lastID  uint64
	pending map[uint64]chan<- *pb.DeviceError
}

func connectDevices(users []sender) (attempt, error) {
	var devices []*device
	for _, each := range users {
		dialer := websocket.Dialer{Subprotocols: []string{"kvraft.v1.proto"}}
		socket, _, err := dialer.Dial("ws://"+*endpoints+"/v1/device", nil)
		if err != nil {
			return nil, err
		}
		d := &device{
			socket:  socket,
			running: make(chan struct{}, deviceCallsMax),
			pending: map[uint64]chan<- *pb.DeviceError{},
		}
		d.write(&pb.ConnectDeviceRequest{Hello: &pb.ConnectDeviceRequest_Hello{Token: each.token}})
		d.read() // `ready`
		go func() {
			for {
				d.read()
			}
		}()
		devices = append(devices, d)
	}
	return func(ctx context.Context, number uint64) (string, time.Duration) {
		return devices[number%uint64(len(devices))].send(ctx, message(users, number))
	}, nil
}

func (d *device) send(ctx context.Context, request *pb.SendMessageRequest) (string, time.Duration) {
	select {
	case d.running <- struct{}{}:
	default:
		return "not sent by a busy device", 0
	}
	result := make(chan *pb.DeviceError, 1)
	encoded, _ := proto.Marshal(request)
	d.mutex.Lock()
	d.lastID++
	d.pending[d.lastID] = result
	d.write(&pb.ConnectDeviceRequest{
		Calls: []*pb.ConnectDeviceRequest_Call{{Id: d.lastID, Method: "SendMessage", Request: encoded}},
	})
	d.mutex.Unlock()
	select {
	case failure := <-result:
		return failure.GetReason(), time.Duration(failure.GetRetryAfterMs()) * time.Millisecond
	case <-ctx.Done():
		return "DeadlineExceeded", 0
	}
}

// Write sends a frame. The next read reports a failure.
func (d *device) write(frame *pb.ConnectDeviceRequest) {
	encoded, _ := proto.Marshal(frame)
	_ = d.socket.WriteMessage(websocket.BinaryMessage, encoded)
}

// Read handles one frame. Overload must not cost a device its connection.
func (d *device) read() {
	var frame pb.ConnectDeviceResponse
	_, encoded, err := d.socket.ReadMessage()
	if err != nil || proto.Unmarshal(encoded, &frame) != nil || frame.Close != nil {
		fmt.Fprintln(os.Stderr, "a device's connection has ended:", err, frame.Close)
		os.Exit(1)
	}
	d.mutex.Lock()
	defer d.mutex.Unlock()
	for _, each := range frame.Results {
		d.pending[each.Id] <- each.GetError()
		delete(d.pending, each.Id)
		<-d.running
	}
}
