package kvraft

import (
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

// call is one that travels with others, and who waits for it.
type call struct {
	command     []byte // of a write, as it is sent
	key         []byte // of a read
	consistency kvraftv1.Consistency

	deadline time.Time
	timeout  time.Duration

	reply  proto.Message
	batch  *batch // in which it is under way; nil: in none
	isGone bool   // nobody waits any more

	isInDoubt bool // its batch has ended without settling an attempt that may have been applied

	done   chan struct{} // closed when these are there
	err    *Error
	header *kvraftv1.ResponseHeader
	result *kvraftv1.WriteResult
	value  *kvraftv1.ReadResult
}

func (c *call) isWrite() bool { return c.command != nil }

func (c *call) end(err *Error) {
	if !c.isGone {
		if err != nil && c.isInDoubt {
			doubted := *err // other calls may share it
			doubted.MaybeApplied = true
			err = &doubted
		}
		c.batch, c.err = nil, err
		close(c.done)
	}
}

// newCall returns the call that a request is in a pipeline; nil if it has to go by itself.
func newCall(request, reply any) *call {
	message, isMessage := request.(proto.Message)
	answer, isAnswer := reply.(proto.Message)
	// A pipeline would ignore the wait of a long poll.
	if !isMessage || !isAnswer || isNumbered(request) || isEphemeral(request) || waitField(request) != nil {
		return nil
	}
	found := &call{reply: answer, done: make(chan struct{})}
	if get, ok := request.(*kvraftv1.GetRequest); ok && get.MinRevision == 0 {
		found.key, found.consistency = append([]byte{}, get.Key...), get.Consistency
		return found
	}
	path, isCommand := places[message.ProtoReflect().Descriptor().FullName()]
	if !isCommand {
		return nil
	}
	// Encoded here, by the goroutine that calls, which may change its message afterwards.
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

// places says of each request that can travel in a WriteCommand in which field it does, the innermost first.
var places = func() map[protoreflect.FullName][]protowire.Number {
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

// take fills the reply with what a batch had for the call.
func (c *call) take() {
	revision := c.header.Revision
	if c.value != nil {
		c.reply.(*kvraftv1.GetResponse).Kv = c.value.Kv
	} else {
		revision = c.result.Revision
		found := theOne(c.result.ProtoReflect())
		if found != nil && found.Descriptor().FullName() == "kvraft.v1.UserDataResponse" {
			found = theOne(found)
		}
		if found != nil {
			proto.Merge(c.reply, found.Interface())
		}
	}
	reply := c.reply.ProtoReflect()
	field := reply.Descriptor().Fields().ByName("header")
	header := reply.Mutable(field).Message().Interface().(*kvraftv1.ResponseHeader)
	if header.Revision == 0 { // else it says when a message was accepted
		header.Revision = revision
	}
	header.ClusterId, header.MemberId = c.header.ClusterId, c.header.MemberId
	header.LeaderId, header.Term = c.header.LeaderId, c.header.Term
}

// theOne returns the message that is set in the only oneof of another; nil: none is.
func theOne(carrier protoreflect.Message) protoreflect.Message {
	field := carrier.WhichOneof(carrier.Descriptor().Oneofs().Get(0))
	if field == nil {
		return nil
	}
	return carrier.Get(field).Message()
}
