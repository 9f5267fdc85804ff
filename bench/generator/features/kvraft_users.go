package main

import (
	"crypto/sha256"
	"slices"

	pb "kvraft.dev/go/kvraft/v1"
)

const (
	device = "phone"
	// ChunkBytes is what media.proto recommends.
	chunkBytes = 256 << 10
)

func (g generated) register(users []string) {
	each(len(users), setupCallers, func(number int) {
		must(g.sessions.RegisterDevice(ctx, &pb.RegisterDeviceRequest{UserId: users[number], DeviceId: device}))
	})
}

func (g generated) newEpoch(user string, lease int64) uint64 {
	request := &pb.OpenSessionRequest{UserId: user, DeviceId: device, LeaseId: uint64(lease)}
	return must(g.sessions.OpenSession(ctx, request)).Session.Epoch
}

func (g generated) openSession(user string, lease int64) func() {
	request := &pb.CloseSessionRequest{UserId: user, DeviceId: device, Epoch: g.newEpoch(user, lease)}
	return func() { expect("closed", must(g.sessions.CloseSession(ctx, request)).Closed, true) }
}

func (g generated) sessionLease(user string) int64 {
	response := must(g.sessions.GetSession(ctx, &pb.GetSessionRequest{UserId: user, DeviceId: device}))
	return int64(response.GetSession().GetLeaseId())
}

func (g generated) setOnline(users []string) {
	lease := g.grant()
	each(len(users), setupCallers, func(number int) { g.newEpoch(users[number], lease) })
}

func (g generated) countOnline(viewer string, users []string) (online int) {
	response := must(g.sessions.GetPresence(ctx, &pb.GetPresenceRequest{ViewerId: viewer, UserIds: users}))
	for _, presence := range response.Presences {
		if presence.Online {
			online++
		}
	}
	return online
}

func (g generated) countUsers(candidates []string) int {
	return len(must(g.contacts.FindUsers(ctx, &pb.FindUsersRequest{UserIds: candidates})).UserIds)
}

func (g generated) uploadContacts(user string, contacts []string, name string) {
	request := &pb.UploadContactsRequest{UserId: user}
	for _, id := range contacts {
		request.Updates = append(request.Updates, &pb.ContactUpdate{Contact: &pb.Contact{ContactId: id, DisplayName: name}})
	}
	expect("changed contacts", int(must(g.contacts.UploadContacts(ctx, request)).Changed), len(contacts))
}

func (g generated) countContacts(user, name string) (count int) {
	request := &pb.ListContactsRequest{UserId: user, PageSize: pageMax}
	for {
		response := must(g.contacts.ListContacts(ctx, request))
		for _, contact := range response.Contacts {
			if contact.DisplayName == name {
				count++
			}
		}
		if request.PageToken = response.NextPageToken; request.PageToken == "" {
			return count
		}
	}
}

func (g generated) changedContacts(user string, since int64) int {
	request := &pb.ListContactsRequest{UserId: user, SinceRevision: new(uint64(since))}
	return len(must(g.contacts.ListContacts(ctx, request)).Contacts)
}

func (g generated) upload(user, id string, content []byte) int {
	stream, digest := must(g.media.UploadMedia(ctx)), sha256.Sum256(content)
	request := &pb.UploadMediaRequest{UserId: user, MediaId: id, SizeBytes: uint64(len(content)), Sha256: digest[:]}
	for chunk := range slices.Chunk(content, chunkBytes) {
		request.Data = chunk
		if stream.Send(request) != nil {
			break // CloseAndRecv returns the reason
		}
		request = &pb.UploadMediaRequest{}
	}
	return int(must(stream.CloseAndRecv()).GetMedia().GetRef().GetSizeBytes())
}

func (g generated) download(user, id string) int {
	stream := must(g.media.DownloadMedia(ctx, &pb.DownloadMediaRequest{UserId: user, MediaId: id}))
	return sumOf(stream, func(response *pb.DownloadMediaResponse) int { return len(response.Data) })
}
