package kvraft

import (
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

// waitMax is the longest wait that a node accepts.
const waitMax = time.Minute

// waitField returns the wait of a long poll, or nil for any other request.
func waitField(request any) *durationpb.Duration {
	if poll, ok := request.(interface{ GetWait() *durationpb.Duration }); ok {
		return poll.GetWait()
	}
	return nil
}

// waitOf returns how long a node may hold the response to a request.
func waitOf(request any) time.Duration {
	return min(max(0, waitField(request).AsDuration()), waitMax)
}

// withWaitUntil returns a long poll with the rest of its wait, for a retry. One with a request ID must not change,
// except LeaseMessages, whose ID does not cover the wait.
func withWaitUntil(request any, end time.Time) any {
	_, isLease := request.(*kvraftv1.LeaseMessagesRequest)
	if waitOf(request) == 0 || (hasRequestID(request) && !isLease) {
		return request
	}
	retry, rest := proto.Clone(request.(proto.Message)), durationpb.New(max(0, time.Until(end)))
	wait := waitField(retry)
	wait.Seconds, wait.Nanos = rest.Seconds, rest.Nanos
	return retry
}
