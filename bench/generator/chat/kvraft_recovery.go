package main

import kvraftv1 "kvraft.dev/go/kvraft/v1"

// RecoverReceipts reads the markers for which the user's messages wait. Ephemeral read receipts are dropped in a
// failover or a backlog, which a `synchronize` event reports, and between connections. At any other time, a missing
// one is lost.
func (d *protocolDevice) recoverReceipts() {
	if d.isTablet || *queuedReceipts {
		return
	}
	for m := range d.workload.ledger.awaitingReceipts(d.id) {
		go d.retry(m.ctx, func() error { return d.readMarkers(m) })
	}
}

func (d *protocolDevice) readMarkers(m *message) error {
	request := &kvraftv1.GetConversationRequest{
		UserId: d.id, Conversation: &kvraftv1.GetConversationRequest_PeerId{PeerId: m.recipients[0].id},
	}
	if m.group != "" {
		request.Conversation = &kvraftv1.GetConversationRequest_GroupId{GroupId: m.group}
	}
	var response kvraftv1.GetConversationResponse
	if err := d.query(m.ctx, "GetConversation", request, &response); err != nil {
		return err
	}
	for _, marker := range response.ReadMarkers {
		d.workload.ledger.foundMarker(m, marker.UserId, marker.ReadRevision)
	}
	if response.ReadMarkersIncomplete {
		return &transient{reason: "MARKERS_INCOMPLETE"}
	}
	return nil
}
