package dev.kvraft;

import com.google.protobuf.ByteString;
import com.google.protobuf.Descriptors.Descriptor;
import com.google.protobuf.Descriptors.FieldDescriptor;
import com.google.protobuf.Message;
import dev.kvraft.v1.Consistency;
import dev.kvraft.v1.GetRequest;
import dev.kvraft.v1.GetResponse;
import dev.kvraft.v1.ReadResult;
import dev.kvraft.v1.ResponseHeader;
import dev.kvraft.v1.UserDataCommand;
import dev.kvraft.v1.UserDataResponse;
import dev.kvraft.v1.WriteCommand;
import dev.kvraft.v1.WriteResult;
import io.grpc.MethodDescriptor;
import io.grpc.MethodDescriptor.PrototypeMarshaller;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;

/** A call that travels with others, and who waits for it. */
final class Call {
    /** In which field of a command each request can travel, by its type. */
    private static final Map<Descriptor, FieldDescriptor> PLACES = new HashMap<>();

    static {
        for (Descriptor carrier : new Descriptor[] {WriteCommand.getDescriptor(), UserDataCommand.getDescriptor()}) {
            carrier.getFields().forEach(field -> PLACES.put(field.getMessageType(), field));
        }
    }

    /** Of a write; null: it is a read. */
    final WriteCommand command;

    final ByteString key;
    final Consistency consistency;
    final int sizeBytes;
    final long until;
    final CompletableFuture<Message> result = new CompletableFuture<>();
    private final Message empty;
    private final Executor callbacks;
    /** In which it is under way; null: in none. */
    Batch batch;
    /** Whether its batch has ended without settling an attempt that may have been applied. */
    boolean isInDoubt;
    /** Whether its end is on the way to who waits. */
    private boolean isOver;

    private Call(WriteCommand command, ByteString key, Consistency consistency, Message empty, Nodes nodes) {
        this.command = command;
        this.key = key;
        this.consistency = consistency;
        this.empty = empty;
        sizeBytes = command == null ? key.size() : command.getSerializedSize();
        until = System.nanoTime() + nodes.timeout.toNanos();
        callbacks = nodes.callbacks;
    }

    /** Returns the call that a request is in a pipeline; null if it has to go by itself. */
    static Call of(MethodDescriptor<?, ?> method, Message request, Nodes nodes) {
        if (Attempts.isNumbered(request) || Attempts.isEphemeral(request)) {
            return null;
        }
        if (!LongPolls.waitOf(request).isZero()) {
            return null; // a pipeline would ignore the wait
        }
        if (request instanceof GetRequest get && get.getMinRevision() == 0) {
            return new Call(null, get.getKey(), get.getConsistency(), GetResponse.getDefaultInstance(), nodes);
        }
        FieldDescriptor place = PLACES.get(request.getDescriptorForType());
        if (place == null) {
            return null;
        }
        WriteCommand.Builder command = WriteCommand.newBuilder();
        if (place.getContainingType() == WriteCommand.getDescriptor()) {
            command.setField(place, request);
        } else {
            command.setUserData(UserDataCommand.newBuilder().setField(place, request));
        }
        Message empty = (Message) ((PrototypeMarshaller<?>) method.getResponseMarshaller()).getMessagePrototype();
        return new Call(command.build(), ByteString.EMPTY, Consistency.CONSISTENCY_UNSPECIFIED, empty, nodes);
    }

    boolean isWrite() {
        return command != null;
    }

    /** Tells whether nobody waits for it any more. */
    boolean isDone() {
        return isOver || result.isDone();
    }

    private void end(Runnable end) {
        batch = null;
        isOver = true;
        callbacks.execute(end);
    }

    void answer(ResponseHeader header, ReadResult read) {
        end(() -> {
            GetResponse.Builder answer = GetResponse.newBuilder().setHeader(header);
            if (read.hasKv()) {
                answer.setKv(read.getKv());
            }
            result.complete(answer.build());
        });
    }

    void answer(ResponseHeader header, WriteResult written) {
        end(() -> {
            Message found = theOne(written);
            if (found instanceof UserDataResponse) {
                found = theOne(found);
            }
            Message.Builder answer = (found == null ? empty : found).toBuilder();
            FieldDescriptor field = answer.getDescriptorForType().findFieldByName("header");
            long said = ((ResponseHeader) answer.getField(field)).getRevision(); // when a message was accepted
            long revision = said == 0 ? written.getRevision() : said;
            result.complete(answer.setField(
                            field, header.toBuilder().setRevision(revision).build())
                    .build());
        });
    }

    void fail(KvraftException error) {
        KvraftException failure = isInDoubt ? error.withMaybeApplied(true) : error;
        end(() -> result.completeExceptionally(failure));
    }

    /** Returns the message that is set in the only oneof of another; null: none is. */
    private static Message theOne(Message carrier) {
        FieldDescriptor field = carrier.getOneofFieldDescriptor(
                carrier.getDescriptorForType().getOneofs().get(0));
        return field == null ? null : (Message) carrier.getField(field);
    }
}
