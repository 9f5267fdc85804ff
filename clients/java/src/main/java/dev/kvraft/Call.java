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

/** A read or write that is sent in a batch, and the future that its caller waits on. */
final class Call {
    /** Maps each batchable request type to its field in a command. */
    private static final Map<Descriptor, FieldDescriptor> COMMAND_FIELDS = new HashMap<>();

    static {
        for (Descriptor parent : new Descriptor[] {WriteCommand.getDescriptor(), UserDataCommand.getDescriptor()}) {
            parent.getFields().forEach(field -> COMMAND_FIELDS.put(field.getMessageType(), field));
        }
    }

    /** Null for a read. */
    final WriteCommand command;

    final ByteString key;
    final Consistency consistency;
    final int sizeBytes;
    final long deadline;
    final CompletableFuture<Message> result = new CompletableFuture<>();
    private final Message empty;
    private final Executor callbacks;
    /** The batch in flight that holds this call, or null. */
    Batch batch;
    /** Whether its batch has ended without settling an attempt that may have been applied. */
    boolean isInDoubt;
    /** Whether the result has been passed to the callback executor. */
    private boolean isOver;

    private Call(WriteCommand command, ByteString key, Consistency consistency, Message empty, Nodes nodes) {
        this.command = command;
        this.key = key;
        this.consistency = consistency;
        this.empty = empty;
        sizeBytes = command == null ? key.size() : command.getSerializedSize();
        deadline = System.nanoTime() + nodes.timeout.toNanos();
        callbacks = nodes.callbacks;
    }

    /** Returns the batched form of a request, or null if it must be sent as a unary RPC. */
    static Call of(MethodDescriptor<?, ?> method, Message request, Nodes nodes) {
        if (Attempts.hasRequestId(request) || Attempts.isEphemeral(request)) {
            return null;
        }
        if (!LongPolls.waitOf(request).isZero()) {
            return null; // a pipeline would ignore the wait
        }
        if (request instanceof GetRequest get && get.getMinRevision() == 0 && !get.hasOwner()) {
            return new Call(null, get.getKey(), get.getConsistency(), GetResponse.getDefaultInstance(), nodes);
        }
        FieldDescriptor commandField = COMMAND_FIELDS.get(request.getDescriptorForType());
        if (commandField == null) {
            return null;
        }
        WriteCommand.Builder command = WriteCommand.newBuilder();
        if (commandField.getContainingType() == WriteCommand.getDescriptor()) {
            command.setField(commandField, request);
        } else {
            command.setUserData(UserDataCommand.newBuilder().setField(commandField, request));
        }
        Message empty = (Message) ((PrototypeMarshaller<?>) method.getResponseMarshaller()).getMessagePrototype();
        return new Call(command.build(), ByteString.EMPTY, Consistency.CONSISTENCY_UNSPECIFIED, empty, nodes);
    }

    boolean isWrite() {
        return command != null;
    }

    /** Returns whether the call has ended or was canceled. */
    boolean isDone() {
        return isOver || result.isDone();
    }

    private void end(Runnable end) {
        batch = null;
        isOver = true;
        callbacks.execute(end);
    }

    void complete(ResponseHeader header, ReadResult read) {
        end(() -> {
            GetResponse.Builder response = GetResponse.newBuilder().setHeader(header);
            if (read.hasKv()) {
                response.setKv(read.getKv());
            }
            result.complete(response.build());
        });
    }

    void complete(ResponseHeader header, WriteResult written) {
        end(() -> {
            Message found = oneofValue(written);
            if (found instanceof UserDataResponse) {
                found = oneofValue(found);
            }
            Message.Builder response = (found == null ? empty : found).toBuilder();
            FieldDescriptor field = response.getDescriptorForType().findFieldByName("header");
            long original =
                    ((ResponseHeader) response.getField(field)).getRevision(); // of a message's first acceptance
            long revision = original == 0 ? written.getRevision() : original;
            result.complete(response.setField(
                            field, header.toBuilder().setRevision(revision).build())
                    .build());
        });
    }

    void fail(KvraftException error) {
        KvraftException failure = isInDoubt ? error.withMaybeApplied(true) : error;
        end(() -> result.completeExceptionally(failure));
    }

    /** Returns the message that is set in a message's only oneof, or null. */
    private static Message oneofValue(Message parent) {
        FieldDescriptor field = parent.getOneofFieldDescriptor(
                parent.getDescriptorForType().getOneofs().getFirst());
        return field == null ? null : (Message) parent.getField(field);
    }
}
