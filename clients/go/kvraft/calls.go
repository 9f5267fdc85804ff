package kvraft

import (
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

// call is a read or write that is sent in a batch.
type call struct {
	command     []byte // the encoded WriteCommand; nil for a read
	key         []byte // reads only
	consistency kvraftv1.Consistency

	deadline time.Time
	timeout  time.Duration

	reply      proto.Message
	batch      *batch // the batch in flight that holds the call, or nil
	isFinished bool   // the caller has its result or has stopped waiting

	isInDoubt bool // its batch has ended without settling an attempt that may have been applied

	done   chan struct{} // closed once the fields below are set
	err    *Error
	header *kvraftv1.ResponseHeader
	result *kvraftv1.WriteResult
	value  *kvraftv1.ReadResult
}

func (c *call) isWrite() bool { return c.command != nil }

func (c *call) end(err *Error) {
	if !c.isFinished {
		if err != nil && c.isInDoubt {
			inDoubt := *err // other calls may share it
			inDoubt.MaybeApplied = true
			err = &inDoubt
		}
		c.batch, c.err = nil, err
		close(c.done)
	}
}

// newCall returns the batched form of a request, or nil if it must be sent as a unary RPC.
func newCall(request, reply any) *call {
	message, isMessage := request.(proto.Message)
	response, isResponse := reply.(proto.Message)
	// A pipeline would ignore the wait of a long poll.
	if !isMessage || !isResponse || hasRequestID(request) || isEphemeral(request) || waitField(request) != nil {
		return nil
	}
	found := &call{reply: response, done: make(chan struct{})}
	if get, ok := request.(*kvraftv1.GetRequest); ok && get.MinRevision == 0 && get.Owner == nil {
		found.key, found.consistency = append([]byte{}, get.Key...), get.Consistency
		return found
	}
	path, isCommand := commandPaths[message.ProtoReflect().Descriptor().FullName()]
	if !isCommand {
		return nil
	}
	// Encode in the caller's goroutine, because the caller may modify the message afterwards.
	encoded, err := proto.Marshal(message)
	if err != nil {
		return nil
	}
	for _, number := range path {
		encoded = protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), encoded)
	}
	found.command = encoded
	return found
}

// commandPaths maps each batchable request type to its field numbers in a WriteCommand, innermost first.
var commandPaths = func() map[protoreflect.FullName][]protowire.Number {
	found := map[protoreflect.FullName][]protowire.Number{}
	fields := (&kvraftv1.WriteCommand{}).ProtoReflect().Descriptor().Fields()
	userData := (&kvraftv1.UserDataCommand{}).ProtoReflect().Descriptor()
	for i := range fields.Len() {
		field := fields.Get(i)
		if field.Message() != userData {
			found[field.Message().FullName()] = []protowire.Number{field.Number()}
			continue
		}
		for j := range userData.Fields().Len() {
			inner := userData.Fields().Get(j)
			found[inner.Message().FullName()] = []protowire.Number{inner.Number(), field.Number()}
		}
	}
	return found
}()

// fillReply copies the call's result into its reply.
func (c *call) fillReply() {
	revision := c.header.Revision
	if c.value != nil {
		c.reply.(*kvraftv1.GetResponse).Kv = c.value.Kv
	} else {
		revision = c.result.Revision
		found := oneofValue(c.result.ProtoReflect())
		if found != nil && found.Descriptor().FullName() == "kvraft.v1.UserDataResponse" {
			found = oneofValue(found)
		}
		if found != nil {
			proto.Merge(c.reply, found.Interface())
		}
	}
	reply := c.reply.ProtoReflect()
	field := reply.Descriptor().Fields().ByName("header")
	header := reply.Mutable(field).Message().Interface().(*kvraftv1.ResponseHeader)
	if header.Revision == 0 { // otherwise it is the revision at which a message was first accepted
		header.Revision = revision
	}
	header.ClusterId, header.MemberId = c.header.ClusterId, c.header.MemberId
	header.LeaderId, header.Term = c.header.LeaderId, c.header.Term
}

// oneofValue returns the message that is set in a message's only oneof, or nil.
func oneofValue(parent protoreflect.Message) protoreflect.Message {
	field := parent.WhichOneof(parent.Descriptor().Oneofs().Get(0))
	if field == nil {
		return nil
	}
	return parent.Get(field).Message()
}
