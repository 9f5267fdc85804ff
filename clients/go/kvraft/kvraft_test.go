package kvraft

import (
	"context"
	"errors"
	"runtime"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

// Behavior under node failures is tested in tests/clients.

func TestRequestIsEncodedAsItsWriteCommand(t *testing.T) {
	put := &kvraftv1.PutRequest{Key: []byte("a"), Value: []byte("1")}
	erase := &kvraftv1.EraseUserRequest{UserId: "bob"}
	userData := &kvraftv1.UserDataCommand{Command: &kvraftv1.UserDataCommand_EraseUser{EraseUser: erase}}
	for _, each := range []struct {
		request proto.Message
		command *kvraftv1.WriteCommand
	}{
		{put, &kvraftv1.WriteCommand{Command: &kvraftv1.WriteCommand_Put{Put: put}}},
		{erase, &kvraftv1.WriteCommand{Command: &kvraftv1.WriteCommand_UserData{UserData: userData}}},
	} {
		found := &kvraftv1.WriteCommand{}
		if err := proto.Unmarshal(newCall(each.request, &kvraftv1.PutResponse{}).command, found); err != nil {
			t.Fatal(err)
		}
		if !proto.Equal(found, each.command) {
			t.Errorf("%v is not %v", found, each.command)
		}
	}
}

func TestRequestWithItsOwnIDBypassesThePipeline(t *testing.T) {
	withID := &kvraftv1.PutRequest{RequestId: &kvraftv1.RequestId{IdempotencyKey: []byte("0123456789abcdef")}}
	if newCall(withID, &kvraftv1.PutResponse{}) != nil {
		t.Error("the pipeline would refuse it")
	}
}

func TestOnlyDeliveredMessagesAreAcknowledged(t *testing.T) {
	i := newInboxes(&nodes{}).newInbox(Device{})
	i.all.open[i.id] = i
	for seq := uint64(1); seq <= 4; seq++ {
		i.deliver(&kvraftv1.Delivery{Seq: seq})
	}
	for _, seq := range []uint64{1, 2, 4} {
		i.messages[seq].AckSoon()
	}
	ack := i.commands()[0].GetAcknowledge()
	if ack.ThroughSeq != 2 || len(ack.Seqs) != 1 || ack.Seqs[0] != 4 {
		t.Error("3 must not be acknowledged", ack)
	}
	// The stream broke before any ack was confirmed. 1 has left the queue, and 2 is redelivered.
	first := i.messages[1]
	i.attach()
	attached := &kvraftv1.ReceiveEvent_Attached_{Attached: &kvraftv1.ReceiveEvent_Attached{AckFloor: 1}}
	i.handleEvent(&kvraftv1.ReceiveEvent{Event: attached})
	if len(i.commands()) != 0 {
		t.Error("this attachment has delivered nothing yet")
	}
	i.deliver(&kvraftv1.Delivery{Seq: 2})
	if ack := i.commands()[0].GetAcknowledge(); ack.ThroughSeq != 2 || ack.Seqs != nil {
		t.Error(ack)
	}
	select {
	case <-first.done:
	default:
		t.Error("the acknowledgement of 1 was not confirmed")
	}
	if len(i.waiting) != 4 {
		t.Error("2 was delivered to the application twice")
	}
}

func TestErrorMatchesItsReasonAndContextError(t *testing.T) {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	var err error = contextError(ctx, &Error{Reason: NoLeader, Message: "no leader"}, true)
	if !errors.Is(err, NoLeader) || !errors.Is(err, context.Canceled) || errors.Is(err, LeaseLost) {
		t.Error(err)
	}
	if !strings.Contains(err.Error(), "may have been applied") {
		t.Error(err)
	}
}

func TestErrorStatesItsOutcomeOnce(t *testing.T) {
	for _, each := range []struct {
		message      string
		maybeApplied bool
		want         string
	}{
		{"no user", false, "no user; nothing was applied"},
		{"no user; nothing was applied; add one", false, "no user; nothing was applied; add one"},
		{"no user; nothing was applied", true, "no user; it may have been applied, or may still be"},
		{"lost; the write may have been applied", true, "lost; the write may have been applied"},
	} {
		err := &Error{Reason: NoLeader, Message: each.message, MaybeApplied: each.maybeApplied}
		if err.Error() != "kvraft: "+each.want+" [NO_LEADER]" {
			t.Error(err)
		}
	}
}

func TestEqualFailuresCompareEqual(t *testing.T) {
	stale := func(devices string) Error {
		metadata := map[string]string{"extra_devices": devices}
		return *batchError(&kvraftv1.PipelineError{Reason: string(DeviceListStale), Metadata: metadata})
	}
	first := stale("phone")
	runtime.GC()
	counts := map[Error]int{first: 1}
	counts[stale("phone")]++
	counts[stale("laptop")]++
	if len(counts) != 2 || counts[first] != 2 || first.Metadata["extra_devices"] != "phone" {
		t.Error(counts)
	}
}

func TestClientSideErrorHasEmptyMetadata(t *testing.T) {
	for _, err := range []*Error{contextError(context.Background(), nil, false), rpcError(errors.New("reset"), "node", true)} {
		if len(err.Metadata) != 0 {
			t.Error(err.Metadata)
		}
	}
}

func TestTokenRequiresTLSOrALocalEndpoint(t *testing.T) {
	token := func(context.Context) (string, error) { return "secret", nil }
	for endpoint, isAllowed := range map[string]bool{
		"127.0.0.1:1": true, "unix:/run/kvraft.sock": true, "10.0.0.1:1": false,
	} {
		client, err := New(Config{Endpoints: []string{endpoint}, Token: token})
		if isAllowed != (err == nil) {
			t.Error(endpoint, err)
		}
		if client != nil {
			client.Close()
		}
	}
}
