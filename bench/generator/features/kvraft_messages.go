package main

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	pb "kvraft.dev/go/kvraft/v1"
)

func (m message) request() *pb.SendMessageRequest {
	return &pb.SendMessageRequest{Message: &pb.Message{
		MessageId:   m.id,
		SenderId:    m.from,
		Destination: &pb.Message_UserId{UserId: m.to},
		ContentType: pb.ContentType_CONTENT_TYPE_OPAQUE,
		Payload:     []byte(m.payload),
	}}
}

func (g generated) send(m message) { must(g.messages.SendMessage(ctx, m.request())) }

func (g generated) keep(m message) {
	request := m.request()
	request.KeepHistory = true
	must(g.messages.SendMessage(ctx, request))
}

func (g generated) queued(users []string) int {
	var sum atomic.Uint64
	each(len(users), setupCallers, func(number int) {
		sum.Add(must(g.messages.GetQueue(ctx, &pb.GetQueueRequest{UserId: users[number], DeviceId: device})).Queue.Live)
	})
	return int(sum.Load())
}

func (g generated) createGroup(id, owner string, members []string, isChannel bool) func(message) {
	request := &pb.CreateGroupRequest{Group: &pb.Group{GroupId: id, Broadcast: isChannel}, OwnerId: owner}
	if isChannel {
		request.MemberIds = []string{owner}
	}
	must(g.groups.CreateGroup(ctx, request))
	for added := range slices.Chunk(members, pageMax) {
		must(g.groups.AddGroupMembers(ctx, &pb.AddGroupMembersRequest{GroupId: id, UserIds: added}))
	}
	return func(m message) {
		request := m.request()
		request.Message.Destination = &pb.Message_GroupId{GroupId: id}
		must(g.messages.SendMessage(ctx, request))
		if isChannel {
			await(func() bool {
				return len(must(g.groups.GetGroup(ctx, &pb.GetGroupRequest{GroupId: id})).PendingPosts) == 0
			})
		}
	}
}

func (g generated) history(user, peer string, limit int) int {
	return len(must(g.archive.ListHistory(ctx, &pb.ListHistoryRequest{
		UserId: user, Conversation: &pb.ListHistoryRequest_PeerId{PeerId: peer}, PageSize: uint32(limit),
	})).Entries)
}

func (g generated) conversations(user string, limit int) int {
	request := &pb.ListConversationsRequest{UserId: user, PageSize: uint32(limit)}
	return len(must(g.archive.ListConversations(ctx, request)).Conversations)
}

type generatedInbox struct {
	generated
	user  string
	epoch uint64
}

func (g generated) openInbox(user string) inbox {
	return generatedInbox{g, user, g.newEpoch(user, g.grant())}
}

func (i generatedInbox) isEmpty() bool { return i.queued([]string{i.user}) == 0 }

func (i generatedInbox) receive(ctx context.Context, messages tally) {
	stream := must(i.messages.ReceiveMessages(ctx))
	send := func(command *pb.ReceiveCommand) error {
		return stream.Send(&pb.ReceiveMessagesRequest{Commands: []*pb.ReceiveCommand{command}})
	}
	attach := &pb.ReceiveCommand_Attach{
		AttachmentId: 1, UserId: i.user, DeviceId: device, Epoch: i.epoch, WindowMessages: window,
	}
	check(send(&pb.ReceiveCommand{Command: &pb.ReceiveCommand_Attach_{Attach: attach}}))
	countInBackground(ctx, messages, func() (count int, err error) {
		response, err := stream.Recv()
		acknowledge := &pb.ReceiveCommand_Acknowledge{AttachmentId: 1}
		for _, event := range response.GetEvents() {
			if event.GetClosed() != nil || event.GetCommandRefused() != nil {
				return 0, fmt.Errorf("the node has refused the receiver: %v", event)
			}
			if delivery := event.GetDelivery(); delivery != nil {
				count++
				acknowledge.ThroughSeq = delivery.Seq
			}
		}
		if count == 0 {
			return 0, err
		}
		return count, send(&pb.ReceiveCommand{Command: &pb.ReceiveCommand_Acknowledge_{Acknowledge: acknowledge}})
	})
}
