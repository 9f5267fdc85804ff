package dev.kvraft;

import static com.google.protobuf.ByteString.copyFromUtf8;

import com.google.protobuf.ByteString;
import dev.kvraft.v1.ContentType;
import dev.kvraft.v1.DownloadMediaRequest;
import dev.kvraft.v1.Media;
import dev.kvraft.v1.MediaServiceGrpc;
import dev.kvraft.v1.Message;
import dev.kvraft.v1.RequestId;
import dev.kvraft.v1.SendMessageRequest;
import dev.kvraft.v1.SessionServiceGrpc;
import dev.kvraft.v1.UploadMediaRequest;
import dev.kvraft.v1.WatchPresenceRequest;
import io.grpc.Context;
import io.grpc.StatusException;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** Calls each messaging service; {@code tests/clients/conversation.py} lists the steps. */
final class Conversation {
    private final Client client;
    private final Driver.Request request;
    private final String sender;
    private final String user;
    private final Map<String, Object> report = new HashMap<>();

    Conversation(Client client, Driver.Request request) {
        this.client = client;
        this.request = request;
        sender = request.senderId();
        user = request.userId();
    }

    Map<String, Object> run() {
        prepare();
        sendStale();
        try {
            sendFile();
        } catch (InterruptedException | NoSuchAlgorithmException | StatusException error) {
            throw new IllegalStateException(error);
        }
        readBack();
        return report;
    }

    private void prepare() {
        var updated = client.settings()
                .updateUserSettings(update -> update.setUserId(user)
                        .getSettingsBuilder()
                        .getHistoryRetentionBuilder()
                        .setMaxMessages(7))
                .join();
        report.put("max_messages", updated.getSettings().getHistoryRetention().getMaxMessages());
        client.push()
                .setPushToken(set -> set.setUserId(user)
                        .setDeviceId(request.deviceId())
                        .getTokenBuilder()
                        .setToken(request.token()))
                .join();
        long start = System.nanoTime();
        client.push()
                .leasePushEntries(lease -> lease.getWaitBuilder().setNanos(300_000_000))
                .join();
        report.put("waited_ms", (System.nanoTime() - start) / 1_000_000);
        var watch = WatchPresenceRequest.newBuilder()
                .setViewerId(sender)
                .addUserIds(user)
                .build();
        try (var scope = Context.current().withCancellation()) {
            scope.run(() -> {
                var first = SessionServiceGrpc.newBlockingStub(client.channel())
                        .watchPresence(watch)
                        .next();
                report.put("watched", first.getPresences(0).getUserId());
            });
        }
    }

    private Message.Builder message() {
        return Message.newBuilder()
                .setMessageId(request.messageId())
                .setSenderId(sender)
                .setUserId(user)
                .setContentType(ContentType.CONTENT_TYPE_VOICE);
    }

    private void sendStale() {
        var send = SendMessageRequest.newBuilder().setMessage(message());
        send.addDevicePayloadsBuilder().setUserId(user).setDeviceId("lost");
        var batched = send.build();
        var unary = send.setRequestId(RequestId.newBuilder().setIdempotencyKey(copyFromUtf8(request.key())))
                .build();
        report.put("extra_devices", List.of(extraDevices(batched), extraDevices(unary)));
    }

    private String extraDevices(SendMessageRequest send) {
        var error = client.messages()
                .sendMessage(send)
                .handle((sent, failed) -> KvraftException.cause(failed))
                .join();
        return ((KvraftException) error).metadata().get("extra_devices");
    }

    private void sendFile() throws InterruptedException, NoSuchAlgorithmException, StatusException {
        ByteString data = copyFromUtf8(request.value());
        byte[] digest = MessageDigest.getInstance("SHA-256").digest(data.toByteArray());
        var upload = MediaServiceGrpc.newBlockingV2Stub(client.channel()).uploadMedia();
        upload.write(UploadMediaRequest.newBuilder()
                .setUserId(sender)
                .setSizeBytes(data.size())
                .setSha256(ByteString.copyFrom(digest))
                .build());
        upload.write(UploadMediaRequest.newBuilder().setData(data).build());
        upload.halfClose();
        Media stored = upload.read().getMedia();
        client.messages()
                .sendMessage(send ->
                        send.setMessage(message().setMedia(stored.getRef())).setKeepHistory(true))
                .join();
        var download = DownloadMediaRequest.newBuilder()
                .setUserId(sender)
                .setMediaId(stored.getMediaId())
                .setViewerId(user)
                .build();
        StringBuilder file = new StringBuilder();
        MediaServiceGrpc.newBlockingStub(client.channel())
                .downloadMedia(download)
                .forEachRemaining(chunk -> file.append(chunk.getData().toStringUtf8()));
        report.put("file", file.toString());
    }

    private void readBack() {
        client.messages()
                .editMessage(edit -> edit.setMessageId(request.messageId())
                        .setSenderId(sender)
                        .setUserId(user)
                        .setPayload(copyFromUtf8(request.text())))
                .join();
        var page = client.history()
                .listHistory(list -> list.setUserId(user).setPeerId(sender))
                .join();
        report.put("history", page.getEntries(0).getMessage().getPayload().toStringUtf8());
        var leased = client.push().leasePushEntries(lease -> {}).join();
        report.put("token", leased.getEntries(0).getToken().getToken());
    }
}
