package kvraft

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/durationpb"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

// keyLevel is the feature level of the fields that a node of release 0.9.0 does not know.
const keyLevel = 9

// unknownLevel is what a new node reports until it has learned the cluster's level.
const unknownLevel = 1

// checkLevel refuses a request that needs keyLevel unless the cluster has reached it. No older node can run from
// then on, so only the first such request asks a node.
func (c *Client) checkLevel(ctx context.Context, request any) error {
	if c.hasKeyLevel.Load() || !needsLevel(request) {
		return nil
	}
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.nodes.timeout)
		defer cancel()
	}
	for ; ; time.Sleep(50 * time.Millisecond) {
		status, err := c.Cluster.Status(ctx, &kvraftv1.StatusRequest{})
		switch {
		case err != nil:
			return err
		case status.FeatureLevel >= keyLevel:
			c.hasKeyLevel.Store(true)
			return nil
		case status.FeatureLevel > unknownLevel:
			return newError(FeatureLevel, codes.FailedPrecondition, fmt.Sprintf(
				"the request needs feature level %d, and the cluster is at %d; upgrade it", keyLevel, status.FeatureLevel))
		}
	}
}

// needsLevel reports whether a request, or a part of it, has a field of keyLevel.
func needsLevel(request any) bool {
	if owned, ok := request.(interface{ GetOwner() string }); ok && owned.GetOwner() != "" {
		return true
	}
	switch request := request.(type) {
	case interface {
		GetTtl() *durationpb.Duration
		GetKeepExpiry() bool
	}:
		return request.GetTtl() != nil || request.GetKeepExpiry()
	case *kvraftv1.CreateGroupRequest: // 0.9.0 itself refuses one that lists the owner
		return request.GetGroup().GetBroadcast() && !slices.Contains(request.GetMemberIds(), request.GetOwnerId())
	case *kvraftv1.PurgeQueueRequest:
		return request.GetBeforeSeq() != 0 || request.GetThroughRevision() != 0
	case *kvraftv1.UpdateQuotasRequest:
		return request.GetHistoryRetention() != nil || request.GetBacklogJobs() != 0 ||
			request != nil && request.EvictHistory != nil
	case *kvraftv1.BatchWriteRequest:
		return slices.ContainsFunc(request.GetOperations(), func(each *kvraftv1.WriteOperation) bool {
			return needsLevel(each.GetPut())
		})
	case *kvraftv1.TxnRequest:
		return slices.ContainsFunc(slices.Concat(request.GetSuccess(), request.GetFailure()), operationNeedsLevel)
	}
	return false
}

func operationNeedsLevel(operation *kvraftv1.TxnOperation) bool {
	part := oneofValue(operation.ProtoReflect())
	return part != nil && needsLevel(part.Interface())
}

// checkedStream applies checkLevel to the request of a stream.
type checkedStream struct {
	grpc.ClientStream
	client *Client
}

// SendMsg sends a request unless checkLevel refuses it.
func (s checkedStream) SendMsg(request any) error {
	if err := s.client.checkLevel(s.Context(), request); err != nil {
		return err
	}
	return s.ClientStream.SendMsg(request)
}
