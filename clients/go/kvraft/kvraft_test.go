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

// What becomes of it on nodes that fail is proven by tests/clients of the repository.

func TestRequestIsEncodedAsItsWriteCommand(t *testing.T) {
	put := &kvraftv1.PutRequest{Key: []byte("a"), Value: []byte("1")}
	erase := &kvraftv1.EraseUserRequest{UserId: "bob"}
	ofUser := &kvraftv1.UserDataCommand{Command: &kvraftv1.UserDataCommand_EraseUser{EraseUser: erase}}
	for _, each := range []struct {
		request proto.Message
		command *kvraftv1.WriteCommand
	}{
		{put, &kvraftv1.WriteCommand{Command: &kvraftv1.WriteCommand_Put{Put: put}}},
		{erase, &kvraftv1.WriteCommand{Command: &kvraftv1.WriteCommand_UserData{UserData: ofUser}}},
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
	numbered := &kvraftv1.PutRequest{RequestId: &kvraftv1.RequestId{IdempotencyKey: []byte("0123456789abcdef")}}
	if newCall(numbered, &kvraftv1.PutResponse{}) != nil {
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
	said := i.commands()[0].GetAcknowledge()
	if said.ThroughSeq != 2 || len(said.Seqs) != 1 || said.Seqs[0] != 4 {
		t.Error("3 would go along", said)
	}
	// Nothing of it was confirmed when the stream broke. 1 is gone, and 2 comes again.
	first := i.messages[1]
	i.attach()
	attached := &kvraftv1.ReceiveEvent_Attached_{Attached: &kvraftv1.ReceiveEvent_Attached{AckFloor: 1}}
	i.take(&kvraftv1.ReceiveEvent{Event: attached})
	if len(i.commands()) != 0 {
		t.Error("this attachment has delivered nothing yet")
	}
	i.deliver(&kvraftv1.Delivery{Seq: 2})
	if said := i.commands()[0].GetAcknowledge(); said.ThroughSeq != 2 || said.Seqs != nil {
		t.Error(said)
	}
	select {
	case <-first.done:
	default:
		t.Error("1 is acknowledged")
	}
	if len(i.waiting) != 4 {
		t.Error("2 was handed out again")
	}
}

func TestErrorMatchesItsReasonAndContextError(t *testing.T) {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	var err error = late(ctx, &Error{Reason: NoLeader, Message: "nobody leads"}, true)
	if !errors.Is(err, NoLeader) || !errors.Is(err, context.Canceled) || errors.Is(err, LeaseLost) {
		t.Error(err)
	}
	if !strings.Contains(err.Error(), "may have been applied") {
		t.Error(err)
	}
}

func TestEqualFailuresCompareEqual(t *testing.T) {
	stale := func(devices string) Error {
		metadata := map[string]string{"extra_devices": devices}
		return *ofBatch(&kvraftv1.PipelineError{Reason: string(DeviceListStale), Metadata: metadata})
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

func TestAnErrorFromTheClientItselfHasEmptyMetadata(t *testing.T) {
	for _, err := range []*Error{late(context.Background(), nil, false), failed(errors.New("reset"), "node", true)} {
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
