package kvraft

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

// Reason says why a call failed. Each is an error that errors.Is finds:
//
//	if errors.Is(err, kvraft.LeaseNotFound) { ... }
type Reason string

// Error returns the name of the reason.
func (reason Reason) Error() string { return string(reason) }

// LeaseLost is the reason of what a lease was needed for that has ended, or may have.
const LeaseLost Reason = "LEASE_LOST"

// Closed is the reason of calls to a client that was closed.
const Closed Reason = "CLOSED"

// DeadlineExceeded is the reason of a call that was not answered in time, of which no node has said why.
const DeadlineExceeded Reason = "DEADLINE_EXCEEDED"

// Error says why a call failed, and whether it was applied. errors.Is finds its Reason in it and, if that
// ended the call, the context's error.
type Error struct {
	// Reason is one of the constants of this package, or the name of a later one.
	Reason Reason
	// MaybeApplied tells of a write whether it may have been applied, or may still be. If it is false,
	// nothing was changed, and the write can be made again.
	MaybeApplied bool
	// Code is what gRPC says of it.
	Code codes.Code
	// Message says what happened, and where.
	Message string
	// RetryAfter is how long the cluster wants to be left alone; 0 if it does not say.
	RetryAfter time.Duration

	cause    error
	isUnread bool // the node refused a stream before reading any of it
}

// Error returns the whole story.
func (e *Error) Error() string {
	outcome := "nothing was applied"
	if e.MaybeApplied {
		outcome = "it may have been applied, or may still be"
	}
	return fmt.Sprintf("kvraft: %s; %s [%s]", e.Message, outcome, e.Reason)
}

// Unwrap returns the context's error, if that ended the call.
func (e *Error) Unwrap() error { return e.cause }

// Is tells whether the target is the reason.
func (e *Error) Is(target error) bool { return target == e.Reason }

// GRPCStatus lets status.FromError and status.Code understand it.
func (e *Error) GRPCStatus() *status.Status { return status.New(e.Code, e.Message) }

// failed returns the error of a call at a node. What was sent, and of which the node says nothing, may have
// been applied.
func failed(err error, address string, sent bool) *Error {
	said := status.Convert(err)
	found := &Error{Code: said.Code(), Message: address + ": " + said.Message()}
	for _, detail := range said.Details() {
		switch detail := detail.(type) {
		case *errdetails.ErrorInfo:
			if detail.Domain == "kvraft" {
				found.Reason = Reason(detail.Reason)
				found.MaybeApplied = detail.Metadata["applied"] != "no"
				_, found.isUnread = detail.Metadata["unread"]
			}
		case *errdetails.RetryInfo:
			found.RetryAfter = detail.RetryDelay.AsDuration()
		}
	}
	switch {
	case found.Reason != "":
	case said.Code() == codes.Unimplemented:
		found.Reason = Unimplemented
	case !sent && said.Code() == codes.ResourceExhausted:
		found.Reason = MessageTooLarge
	case !sent || strings.Contains(said.Message(), "REFUSED_STREAM"): // which HTTP/2 promises to be untouched
		found.Reason = ConnectFailed
	default:
		found.Reason, found.MaybeApplied = ConnectionLost, true
	}
	return found
}

// broken returns the error of a stream that only reads.
func broken(err error, address string) *Error {
	found := failed(err, address, true)
	found.MaybeApplied = false
	return found
}

// told returns the error that a stream has told of one of the things it carries.
func told(code int32, reason, message string, maybeApplied bool) *Error {
	return &Error{Code: codes.Code(code), Reason: Reason(reason), Message: message, MaybeApplied: maybeApplied}
}

func ofBatch(e *kvraftv1.PipelineError) *Error {
	found := told(e.Code, e.Reason, e.Message, e.MaybeApplied)
	found.RetryAfter = time.Duration(e.RetryAfterMs) * time.Millisecond
	return found
}

// repeats tells whether another attempt may succeed. Of a reason that is newer than this package its code
// decides.
func (e *Error) repeats() bool {
	return e.Reason.repeats() || e.Code == codes.Unavailable
}

// late returns the error of a call whose time is up, or that was cancelled. `last` is what went wrong before
// it, or nil.
func late(ctx context.Context, last *Error, maybeApplied bool) *Error {
	found := &Error{Reason: DeadlineExceeded, Code: codes.DeadlineExceeded, Message: "no answer in time"}
	if errors.Is(ctx.Err(), context.Canceled) {
		found.Code, found.Message = codes.Canceled, "the call was cancelled"
	}
	if last != nil {
		found.Reason, found.Message = last.Reason, found.Message+": "+last.Message
	}
	found.MaybeApplied, found.cause = maybeApplied, ctx.Err()
	return found
}
