package kvraft

import (
	"testing"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

func TestAnUploadOfContactsGetsAnIdempotencyKey(t *testing.T) {
	request := &kvraftv1.UploadContactsRequest{UserId: "ann"}
	keyed := withOwnKey(request).(*kvraftv1.UploadContactsRequest)
	if len(keyed.GetRequestId().GetIdempotencyKey()) < 16 {
		t.Errorf("the request has no key: %v", keyed)
	}
	if request.RequestId != nil {
		t.Error("the caller's request was modified")
	}
	if withOwnKey(keyed) != any(keyed) {
		t.Error("the caller's own key was replaced")
	}
}
