package main

import (
	"context"
	"sync"
	"time"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

// The chat SDK's own calls, which a device makes under the realistic load. The tests of both compare their calls
// with `sdk_calls.json`.
const (
	synchronizeInterval = 10 * time.Minute
	// Pings depend on the number of devices and not on their messages, so they follow the real clock.
	pingAfter = 3 * time.Second
	// A conversation's entries between two calls.
	unsynchronizedMax = 50
)

type synchronizer struct {
	// Held during a call. It guards the cursor.
	calling sync.Mutex
	cursor  string
	// The device's mutex guards the other fields. Times are simulated.
	now, due    time.Duration
	isRequested bool
	entries     map[string]int
}

func (d *protocolDevice) advance(now time.Duration) func(context.Context) error {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	if d.now = max(d.now, now); d.now < d.due && !d.isRequested {
		return nil
	}
	isPeriodic := !d.isRequested
	d.due, d.isRequested = d.now+synchronizeInterval, false
	clear(d.entries)
	return func(ctx context.Context) error { return d.synchronize(ctx, isPeriodic) }
}

func (d *protocolDevice) synchronize(ctx context.Context, isPeriodic bool) error {
	d.calling.Lock()
	defer d.calling.Unlock()
	for {
		var response kvraftv1.SynchronizeResponse
		request := &kvraftv1.SynchronizeRequest{
			UserId: d.id, Cursor: d.cursor, Snapshot: true, Reactions: true, Periodic: isPeriodic,
			WatchingDeviceId: deviceID,
		}
		if d.isTablet {
			request.WatchingDeviceId = "tablet"
		}
		if err := d.query(ctx, "Synchronize", request, &response); err != nil {
			return err
		}
		d.mutex.Lock()
		isDoubtful := d.isRequested || len(d.pending) > 0
		d.mutex.Unlock()
		if response.Advanced && isDoubtful {
			return nil
		}
		if d.cursor = response.Cursor; !response.HasMore {
			return nil
		}
	}
}

// Settle makes the call that follows a login, and spreads the next ones as if the devices had connected one by one.
func (d *protocolDevice) settle(ctx context.Context) error {
	err := d.synchronize(ctx, false)
	d.mutex.Lock()
	defer d.mutex.Unlock()
	d.isRequested, d.due = false, d.synchronizePhase()
	return err
}

func (u *user) synchronizePhase() time.Duration {
	return synchronizeInterval * time.Duration(u.index+1) / time.Duration(u.workload.active)
}

// NoteChange schedules the call after a message or an event. Unlike the SDK, it defers no `synchronize` event. The
// caller holds the mutex.
func (d *protocolDevice) noteChange(m *kvraftv1.Message, lacksCount bool) {
	d.isRequested = d.isRequested || m.Event.GetSynchronize() != nil || lacksCount && m.Receipt == nil && m.Event.GetDelivered() == nil
	if m.ContentType == kvraftv1.ContentType_CONTENT_TYPE_TEXT {
		conversation := m.GetGroupId() + m.GetUserId()
		if conversation == d.id {
			conversation = m.SenderId
		}
		if d.entries[conversation]++; d.entries[conversation] == unsynchronizedMax {
			d.due = min(d.due, d.now+30*time.Second)
		}
	}
}

func (d *protocolDevice) ping() {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	if d.socket != nil && d.workload.isRealistic && *pings {
		d.write(&kvraftv1.ConnectDeviceRequest{Ping: 1})
	}
}
