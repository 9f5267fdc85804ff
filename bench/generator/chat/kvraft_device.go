package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/gorilla/websocket"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

const (
	// An acknowledgement waits this long for a frame that can carry it, unless half of the default window is waiting.
	acknowledgeDelay  = 10 * time.Millisecond
	unacknowledgedMax = 50
	// The ID of the call that accompanies the first hello.
	pushTokenCall = 1
)

// ProtocolDevice speaks kvraft's device protocol over one WebSocket, in protobuf.
type protocolDevice struct {
	*user
	url string
	// Only receive uses these. They outlive reconnects.
	hasPushToken   bool
	deviceRevision uint64

	mutex sync.Mutex
	// Nil between connections.
	socket     *websocket.Conn
	lastCallID uint64
	pending    map[uint64]chan<- outcome
	// The last delivery, and the number of deliveries since the last acknowledgement.
	processedSeq   uint64
	unacknowledged int

	synchronizer
}

type outcome struct {
	response []byte
	err      error
}

func protocolDevices(endpoints []string) (func(*user) device, error) {
	return func(u *user) device {
		url := "ws://" + endpoints[u.index%len(endpoints)] + "/v1/device"
		d := &protocolDevice{user: u, url: url, hasPushToken: u.isTablet, pending: map[uint64]chan<- outcome{}}
		d.entries = map[string]int{}
		return d
	}, nil
}

func (d *protocolDevice) send(ctx context.Context, m *message) error {
	sent := &kvraftv1.Message{
		MessageId: messageID(m), SenderId: d.id, SenderDeviceId: deviceID,
		Destination: &kvraftv1.Message_UserId{UserId: m.recipients[0].id},
		ContentType: kvraftv1.ContentType_CONTENT_TYPE_TEXT, Payload: m.payload,
		RequestReceipt: *deliveryReceipts || d.workload.isRealistic,
	}
	if m.group != "" {
		sent.Destination = &kvraftv1.Message_GroupId{GroupId: m.group}
	}
	request := &kvraftv1.SendMessageRequest{Message: sent, KeepHistory: true, CopyToSender: m.group == ""}
	d.mutex.Lock()
	d.noteChange(sent, false)
	d.mutex.Unlock()
	return d.call(ctx, "SendMessage", request)
}

func (d *protocolDevice) markRead(ctx context.Context, read delivery) error {
	request := &kvraftv1.MarkReadRequest{
		UserId: d.id, DeviceId: deviceID, ThroughRevision: read.position,
		Conversation: &kvraftv1.MarkReadRequest_PeerId{PeerId: read.sender},
	}
	if read.group != "" {
		request.Conversation = &kvraftv1.MarkReadRequest_GroupId{GroupId: read.group}
	}
	return d.call(ctx, "MarkRead", request)
}

func (d *protocolDevice) join(ctx context.Context, group string, members []*user) error {
	if d.user != members[0] {
		return nil
	}
	const atOnce = 1_000
	first := min(atOnce-1, len(members))
	listed := members[1:first]
	if d.workload.isChannel {
		listed = members[:first]
	}
	err := d.call(ctx, "CreateGroup", &kvraftv1.CreateGroupRequest{
		Group:   &kvraftv1.Group{GroupId: group, Broadcast: d.workload.isChannel},
		OwnerId: d.id, MemberIds: idsOf(listed),
		RequestId: &kvraftv1.RequestId{IdempotencyKey: []byte("create-" + group)},
	})
	for ; err == nil && first < len(members); first += atOnce {
		added := idsOf(members[first:min(first+atOnce, len(members))])
		err = d.call(ctx, "AddGroupMembers", &kvraftv1.AddGroupMembersRequest{GroupId: group, UserIds: added})
	}
	return err
}

func (d *protocolDevice) call(ctx context.Context, method string, request proto.Message) error {
	return d.query(ctx, method, request, nil)
}

func (d *protocolDevice) query(ctx context.Context, method string, request, response proto.Message) error {
	result := make(chan outcome, 1)
	d.mutex.Lock()
	if d.socket == nil {
		result <- outcome{err: errConnectionLost}
	} else {
		d.lastCallID++
		d.pending[d.lastCallID] = result
		d.write(&kvraftv1.ConnectDeviceRequest{Calls: oneCall(d.lastCallID, method, request)})
	}
	d.mutex.Unlock()
	select {
	case got := <-result:
		if got.err != nil || response == nil {
			return got.err
		}
		return proto.Unmarshal(got.response, response)
	case <-ctx.Done():
		return ctx.Err()
	}
}

func oneCall(id uint64, method string, request proto.Message) []*kvraftv1.ConnectDeviceRequest_Call {
	return []*kvraftv1.ConnectDeviceRequest_Call{{Id: id, Method: method, Request: encode(request)}}
}

func encode(m proto.Message) []byte {
	encoded, err := proto.Marshal(m)
	if err != nil {
		fatal(err)
	}
	return encoded
}

// Write adds any waiting acknowledgement to a frame. The caller holds the mutex. The next read reports a failure.
func (d *protocolDevice) write(frame *kvraftv1.ConnectDeviceRequest) {
	if d.unacknowledged > 0 {
		frame.AcknowledgeThroughSeq, d.unacknowledged = d.processedSeq, 0
	}
	_ = d.socket.WriteMessage(websocket.BinaryMessage, encode(frame))
}

func (d *protocolDevice) receive() error {
	socket, err := dialGateway(d.url, "kvraft.v1.proto")
	if err != nil {
		return err
	}
	defer d.close(socket)
	d.open(socket)
	idle := time.AfterFunc(pingAfter, d.ping)
	defer idle.Stop()
	for {
		idle.Reset(pingAfter)
		_, encoded, err := socket.ReadMessage()
		if err != nil {
			return errConnectionLost
		}
		var frame kvraftv1.ConnectDeviceResponse
		if err := proto.Unmarshal(encoded, &frame); err != nil {
			return err
		}
		if err := d.handle(&frame); err != nil {
			return err
		}
	}
}

func (d *protocolDevice) open(socket *websocket.Conn) {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	frame := &kvraftv1.ConnectDeviceRequest{
		Hello: &kvraftv1.ConnectDeviceRequest_Hello{
			Token: d.token, ProcessedThroughSeq: d.processedSeq, DeviceRevision: d.deviceRevision,
			EphemeralReadReceipts: !*queuedReceipts, SilentMessages: d.workload.isRealistic,
			// An older server ignores these.
			ReceiptMarkers: d.workload.isRealistic, AdvanceCursor: d.workload.isRealistic, ReceiptTimes: *encrypted,
		},
		WatchPresence: &kvraftv1.ConnectDeviceRequest_Subscription{UserIds: d.contacts()},
	}
	if !d.hasPushToken {
		frame.Calls = oneCall(pushTokenCall, "SetPushToken", &kvraftv1.SetPushTokenRequest{
			UserId: d.id, DeviceId: deviceID, Token: &kvraftv1.PushToken{Provider: "example", Token: d.id},
		})
	}
	d.socket, d.lastCallID = socket, pushTokenCall
	d.write(frame)
}

func (d *protocolDevice) close(socket *websocket.Conn) {
	socket.Close()
	d.mutex.Lock()
	defer d.mutex.Unlock()
	for _, result := range d.pending {
		result <- outcome{err: errConnectionLost}
	}
	clear(d.pending)
	d.socket, d.unacknowledged = nil, 0
}

func (d *protocolDevice) handle(frame *kvraftv1.ConnectDeviceResponse) error {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	if ready := frame.Ready; ready != nil {
		d.deviceRevision, d.processedSeq = ready.DeviceRevision, ready.ProcessedThroughSeq
		d.isRequested = true
		d.recoverReceipts()
		if d.hasPushToken {
			d.connected()
		}
	}
	for _, result := range frame.Results {
		err := deviceError(result.GetError())
		switch waiting := d.pending[result.Id]; {
		case waiting != nil:
			delete(d.pending, result.Id)
			waiting <- outcome{result.GetResponse(), err}
		case result.Id != pushTokenCall:
			return fmt.Errorf("unexpected result for call %d", result.Id)
		case err != nil:
			return err
		default:
			d.hasPushToken = true
			d.connected()
		}
	}
	for _, each := range frame.Deliveries {
		d.process(each)
	}
	// The SDK acknowledges each frame as soon as it is stored.
	if d.unacknowledged >= unacknowledgedMax || d.unacknowledged > 0 && d.workload.isRealistic {
		d.write(&kvraftv1.ConnectDeviceRequest{})
	}
	// Without its presence subscription, a device would be cheaper than the workload demands, so it reconnects.
	return cmp.Or(deviceError(frame.Close), deviceError(frame.PresenceError))
}

func (d *protocolDevice) process(received *kvraftv1.Delivery) {
	m := received.Message
	d.noteChange(m, received.Unread == nil && (!received.Ephemeral || m.SenderId == d.id))
	each := delivery{seq: received.Seq, sender: m.SenderId, group: m.GetGroupId()}
	if read := m.Event.GetRead(); read != nil {
		each.isReceipt, each.position = true, read.ThroughRevision
		d.deliver(each)
	} else if m.ContentType == kvraftv1.ContentType_CONTENT_TYPE_TEXT {
		each.position, each.payload = received.Revision, m.Payload
		d.deliver(each)
	} else if request := m.Event.GetSynchronize(); request != nil && !request.Deferrable {
		d.recoverReceipts()
	}
	if received.Ephemeral {
		return
	}
	d.processedSeq = received.Seq
	if d.unacknowledged++; d.unacknowledged == 1 && !d.workload.isRealistic {
		time.AfterFunc(acknowledgeDelay, d.acknowledge)
	}
}

func (d *protocolDevice) acknowledge() {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	if d.unacknowledged > 0 {
		d.write(&kvraftv1.ConnectDeviceRequest{})
	}
}

func deviceError(e *kvraftv1.DeviceError) error {
	if e == nil {
		return nil
	}
	unavailable := []codes.Code{codes.Unavailable, codes.DeadlineExceeded, codes.ResourceExhausted}
	isUnavailable := e.RetryAfterMs > 0 || slices.Contains(unavailable, codes.Code(e.Code))
	retryAfter := time.Duration(e.RetryAfterMs) * time.Millisecond
	return kvraftError(e.Reason, e.Message, isUnavailable, retryAfter)
}
