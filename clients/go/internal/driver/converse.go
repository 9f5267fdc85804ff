package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"kvraft.dev/go/kvraft"
	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

// converse calls each messaging service; tests/clients/conversation.py lists the steps.
func (r request) converse(ctx context.Context) (object, error) {
	report := object{}
	for _, step := range []func(context.Context, object) error{r.prepare, r.sendStale, r.sendFile, r.readBack} {
		if err := step(ctx, report); err != nil {
			return nil, err
		}
	}
	return report, nil
}

func (r request) prepare(ctx context.Context, report object) error {
	settings, err := client.Settings.UpdateUserSettings(ctx, &kvraftv1.UpdateUserSettingsRequest{
		UserId: r.UserID, Settings: &kvraftv1.UserSettings{HistoryRetention: &kvraftv1.Retention{MaxMessages: 7}},
	})
	if err != nil {
		return err
	}
	report["max_messages"] = settings.Settings.HistoryRetention.MaxMessages
	_, err = client.Push.SetPushToken(ctx, &kvraftv1.SetPushTokenRequest{
		UserId: r.UserID, DeviceId: r.DeviceID, Token: &kvraftv1.PushToken{Token: r.Token},
	})
	if err != nil {
		return err
	}
	start := time.Now()
	_, err = client.Push.LeasePushEntries(ctx, &kvraftv1.LeasePushEntriesRequest{
		Wait: durationpb.New(300 * time.Millisecond),
	})
	if err != nil {
		return err
	}
	report["waited_ms"] = time.Since(start).Milliseconds()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watch, err := client.Sessions.WatchPresence(ctx, &kvraftv1.WatchPresenceRequest{
		ViewerId: r.SenderID, UserIds: []string{r.UserID},
	})
	if err != nil {
		return err
	}
	first, err := watch.Recv()
	if err == nil {
		report["watched"] = first.Presences[0].UserId
	}
	return err
}

func (r request) message() *kvraftv1.Message {
	return &kvraftv1.Message{
		MessageId: r.MessageID, SenderId: r.SenderID, Destination: &kvraftv1.Message_UserId{UserId: r.UserID},
		ContentType: kvraftv1.ContentType_CONTENT_TYPE_VOICE,
	}
}

func (r request) sendStale(ctx context.Context, report object) error {
	extra := []string{}
	for _, id := range []*kvraftv1.RequestId{nil, {IdempotencyKey: []byte(r.Key)}} { // batched, then unary
		_, err := client.Messages.SendMessage(ctx, &kvraftv1.SendMessageRequest{
			Message: r.message(), RequestId: id,
			DevicePayloads: []*kvraftv1.DevicePayload{{UserId: r.UserID, DeviceId: "lost"}},
		})
		stale := (*kvraft.Error)(nil)
		if !errors.Is(err, kvraft.DeviceListStale) || !errors.As(err, &stale) {
			return err
		}
		extra = append(extra, stale.Metadata["extra_devices"])
	}
	report["extra_devices"] = extra
	return nil
}

func (r request) sendFile(ctx context.Context, report object) error {
	data := []byte(r.Value)
	digest := sha256.Sum256(data)
	upload, err := client.Media.UploadMedia(ctx)
	if err != nil {
		return err
	}
	// After a failed Send, CloseAndRecv returns the status.
	_ = upload.Send(&kvraftv1.UploadMediaRequest{UserId: r.SenderID, SizeBytes: uint64(len(data)), Sha256: digest[:]})
	_ = upload.Send(&kvraftv1.UploadMediaRequest{Data: data})
	stored, err := upload.CloseAndRecv()
	if err != nil {
		return err
	}
	message := r.message()
	message.Media = stored.Media.Ref
	_, err = client.Messages.SendMessage(ctx, &kvraftv1.SendMessageRequest{Message: message, KeepHistory: true})
	if err != nil {
		return err
	}
	download, err := client.Media.DownloadMedia(ctx, &kvraftv1.DownloadMediaRequest{
		UserId: r.SenderID, MediaId: stored.Media.MediaId, ViewerId: r.UserID,
	})
	file := []byte{}
	for err == nil {
		var chunk *kvraftv1.DownloadMediaResponse
		chunk, err = download.Recv()
		file = append(file, chunk.GetData()...)
	}
	if err != io.EOF {
		return err
	}
	report["file"] = string(file)
	return nil
}

func (r request) readBack(ctx context.Context, report object) error {
	_, err := client.Messages.EditMessage(ctx, &kvraftv1.EditMessageRequest{
		MessageId: r.MessageID, SenderId: r.SenderID, Payload: []byte(r.Text),
		Destination: &kvraftv1.EditMessageRequest_UserId{UserId: r.UserID},
	})
	if err != nil {
		return err
	}
	page, err := client.History.ListHistory(ctx, &kvraftv1.ListHistoryRequest{
		UserId: r.UserID, Conversation: &kvraftv1.ListHistoryRequest_PeerId{PeerId: r.SenderID},
	})
	if err != nil {
		return err
	}
	report["history"] = string(page.Entries[0].Message.Payload)
	leased, err := client.Push.LeasePushEntries(ctx, &kvraftv1.LeasePushEntriesRequest{})
	if err == nil {
		report["token"] = leased.Entries[0].Token.Token
	}
	return err
}
