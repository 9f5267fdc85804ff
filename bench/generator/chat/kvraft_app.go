package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"sync"
	"time"
)

// AppDevice is an instance of the real chat SDK, for the realistic load. One Node process runs all of them
// (`sdk/main.mjs`). The ledger gets what the app shows, which has no sequence numbers.
type appDevice struct {
	*user
	host   *appHost
	number int
	url    string
}

type appHost struct {
	devices []*appDevice
	// The ID of each running command, and a channel that its completion closes.
	pending sync.Map

	mutex    sync.Mutex
	commands *json.Encoder
	lastID   int
	// The simulated time that the process has been given.
	now time.Duration
}

type fields = map[string]any

// AppEvent is the completion of the command with an ID, or else a message or a read receipt on a device.
type appEvent struct {
	ID, Device          int
	Sender, Group, Text string
	Position            uint64
	IsReceipt           bool
}

func appDevices(endpoints []string) (func(*user) device, error) {
	if *sdkScript == "" || !*realistic {
		return nil, errors.New("it needs -sdk and -realistic")
	}
	sendAsText()
	setupConcurrency = 4 // one thread generates the keys of all devices
	node := exec.Command("node", "--no-warnings", *sdkScript)
	if *encrypted {
		node.Args = append(node.Args, "--encrypted")
	}
	node.Stderr = os.Stderr
	input, inputErr := node.StdinPipe()
	output, outputErr := node.StdoutPipe()
	if err := errors.Join(inputErr, outputErr, node.Start()); err != nil {
		return nil, err
	}
	h := &appHost{commands: json.NewEncoder(input)}
	go h.read(json.NewDecoder(output))
	return func(u *user) device {
		d := &appDevice{u, h, len(h.devices), "http://" + endpoints[u.index%len(endpoints)]}
		h.devices = append(h.devices, d)
		return d
	}, nil
}

func (h *appHost) read(events *json.Decoder) {
	for {
		var e appEvent
		if err := events.Decode(&e); err != nil {
			fatal(fmt.Errorf("the SDK's process has ended: %w", err))
		}
		if done, ok := h.pending.LoadAndDelete(e.ID); ok {
			close(done.(chan struct{}))
			continue
		}
		h.devices[e.Device].deliver(delivery{
			sender: e.Sender, group: e.Group, position: e.Position, payload: fromText(e.Text), isReceipt: e.IsReceipt,
		})
	}
}

// Do calls a method of the script's `App`.
func (d *appDevice) do(ctx context.Context, method string, command fields) error {
	h, done := d.host, make(chan struct{})
	h.mutex.Lock()
	h.lastID++
	h.pending.Store(h.lastID, done)
	command["do"], command["id"], command["device"] = method, h.lastID, d.number
	_ = h.commands.Encode(command) // the next read reports a failure
	h.mutex.Unlock()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Receive does not return, because a lost connection ends the process.
func (d *appDevice) receive() error {
	command := fields{"url": d.url, "token": d.token, "contacts": d.contacts(), "isTablet": d.isTablet}
	_ = d.do(context.Background(), "connect", command)
	d.connected()
	select {}
}

func conversationID(peer, group string) fields {
	if group != "" {
		return fields{"groupId": group}
	}
	return fields{"peerId": peer}
}

func (d *appDevice) send(ctx context.Context, m *message) error {
	return d.do(ctx, "send", fields{"to": conversationID(m.recipients[0].id, m.group), "text": asText(m.payload)})
}

func (d *appDevice) markRead(ctx context.Context, read delivery) error {
	return d.do(ctx, "markRead", fields{"to": conversationID(read.sender, read.group)})
}

func (d *appDevice) join(ctx context.Context, group string, members []*user) error {
	command := fields{"to": conversationID("", group)}
	if d.user == members[0] {
		command["members"] = idsOf(members[1:])
	}
	return d.do(ctx, "join", command)
}

func (d *appDevice) settle(ctx context.Context) error {
	return d.do(ctx, "settle", fields{"timeMs": d.synchronizePhase().Milliseconds()})
}

// Advance returns no call, because the SDK makes its own.
func (d *appDevice) advance(now time.Duration) func(context.Context) error {
	h := d.host
	h.mutex.Lock()
	defer h.mutex.Unlock()
	if now > h.now {
		h.now = now
		_ = h.commands.Encode(fields{"do": "advance", "timeMs": now.Milliseconds()})
	}
	return nil
}
