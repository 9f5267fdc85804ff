// The driver runs the commands of the tests in tests/clients. driver.py there describes the protocol.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"kvraft.dev/go/kvraft"
	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

// request holds the arguments of all commands.
type request struct {
	ID            int     `json:"id"`
	Do            string  `json:"do"`
	Of            int     `json:"of"`
	Endpoints     string  `json:"endpoints"`
	TimeoutS      float64 `json:"timeout_s"`
	CAFile        string  `json:"ca_file"`
	CertFile      string  `json:"cert_file"`
	KeyFile       string  `json:"key_file"`
	Token         string  `json:"token"`
	TokenFile     string  `json:"token_file"`
	Key           string  `json:"key"`
	Value         string  `json:"value"`
	Owner         *string `json:"owner"`
	LeaseID       uint64  `json:"lease_id"`
	UserID        string  `json:"user_id"`
	DeviceID      string  `json:"device_id"`
	IsWorker      bool    `json:"is_worker"`
	SenderID      string  `json:"sender_id"`
	MessageID     string  `json:"message_id"`
	Text          string  `json:"text"`
	Seq           uint64  `json:"seq"`
	Prefix        string  `json:"prefix"`
	StartRevision uint64  `json:"start_revision"`
	TTLS          float64 `json:"ttl_s"`
	Name          string  `json:"name"`
	Callers       int     `json:"callers"`
	Seconds       float64 `json:"seconds"`
	Plain         bool    `json:"plain"`
}

type object = map[string]any

// running is the state of a started request.
type running struct {
	stop     context.CancelFunc
	ended    chan struct{}
	mu       sync.Mutex
	received map[uint64]*kvraft.Message
}

var (
	output    sync.Mutex
	client    *kvraft.Client
	endpoints string   // the client's endpoints
	started   sync.Map // request ID to *running
)

func emit(id int, kind string, payload any) {
	line, err := json.Marshal(object{"id": id, kind: payload})
	if err != nil {
		panic(err)
	}
	output.Lock()
	defer output.Unlock()
	fmt.Println(string(line))
}

func (r *request) sendRequest() *kvraftv1.SendMessageRequest {
	return &kvraftv1.SendMessageRequest{Message: &kvraftv1.Message{
		MessageId: r.MessageID, SenderId: r.SenderID, Destination: &kvraftv1.Message_UserId{UserId: r.UserID},
		ContentType: kvraftv1.ContentType_CONTENT_TYPE_TEXT, Payload: []byte(r.Text),
	}}
}

func main() {
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		var r request
		if err := json.Unmarshal(lines.Bytes(), &r); err != nil {
			panic(err)
		}
		ctx, stop := context.WithCancel(context.Background())
		state := &running{stop: stop, ended: make(chan struct{}), received: map[uint64]*kvraft.Message{}}
		started.Store(r.ID, state)
		serve := func() {
			defer close(state.ended)
			result, err := r.serve(ctx, state)
			failure := (*kvraft.Error)(nil)
			switch {
			case err == nil || ctx.Err() != nil:
				emit(r.ID, "ok", result)
			case errors.As(err, &failure):
				applied := map[bool]string{false: "no", true: "unknown"}[failure.MaybeApplied]
				fields := object{"reason": failure.Reason, "applied": applied, "message": failure.Message}
				emit(r.ID, "error", fields)
			default:
				panic(err)
			}
		}
		if r.Do == "connect" {
			serve() // later commands need the client
		} else {
			go serve()
		}
	}
	if client != nil {
		client.Close()
	}
}

func (r request) serve(ctx context.Context, state *running) (object, error) {
	ttl := time.Duration(r.TTLS * float64(time.Second))
	emitEvent := func(event object) { emit(r.ID, "event", event) }
	switch r.Do {
	case "connect":
		return object{}, r.connect()
	case "put":
		put := &kvraftv1.PutRequest{Key: []byte(r.Key), Value: []byte(r.Value), LeaseId: r.LeaseID}
		written, err := client.KV.Put(ctx, put)
		return object{"revision": written.GetHeader().GetRevision()}, err
	case "get":
		found, err := client.KV.Get(ctx, &kvraftv1.GetRequest{Key: []byte(r.Key)})
		if err != nil || found.Kv == nil {
			return object{}, err
		}
		return object{"value": string(found.Kv.Value), "version": found.Kv.Version}, nil
	case "increment":
		increment := &kvraftv1.IncrementRequest{Key: []byte(r.Key), Ttl: durationpb.New(ttl), Owner: r.Owner}
		sum, err := client.KV.Increment(ctx, increment)
		return object{"value": sum.GetValue(), "expire_s": sum.GetExpireTime().GetSeconds()}, err
	case "touch":
		touch := &kvraftv1.TouchRequest{Key: []byte(r.Key), Ttl: durationpb.New(ttl), Owner: r.Owner}
		found, err := client.KV.Touch(ctx, touch)
		if err != nil || found.Kv == nil {
			return object{}, err
		}
		return object{"value": string(found.Kv.Value), "expire_s": found.Kv.GetExpireTime().GetSeconds()}, nil
	case "register":
		device := &kvraftv1.RegisterDeviceRequest{UserId: r.UserID, DeviceId: r.DeviceID}
		_, err := client.Sessions.RegisterDevice(ctx, device)
		return object{}, err
	case "revoke":
		_, err := client.Sessions.RevokeSessions(ctx, &kvraftv1.RevokeSessionsRequest{UserId: r.UserID})
		return object{}, err
	case "send":
		sent, err := client.Messages.SendMessage(ctx, r.sendRequest())
		return object{"revision": sent.GetHeader().GetRevision(), "duplicate": sent.GetDuplicate()}, err
	case "send_batch":
		batch, err := client.Messages.BatchSendMessages(ctx, &kvraftv1.BatchSendMessagesRequest{
			Requests: []*kvraftv1.SendMessageRequest{r.sendRequest()},
		})
		if err != nil {
			return object{}, err
		}
		if failure := batch.Results[0].GetError(); failure != nil {
			err = &kvraft.Error{
				Reason: kvraft.Reason(failure.Reason), MaybeApplied: failure.Metadata["applied"] == "unknown",
			}
		}
		return object{}, err
	case "receive":
		device := kvraft.Device{UserID: r.UserID, DeviceID: r.DeviceID, FailOnDisconnect: r.IsWorker}
		for message, err := range client.Receive(ctx, device) {
			if err != nil {
				return object{}, err
			}
			state.mu.Lock()
			state.received[message.Seq] = message
			state.mu.Unlock()
			text := string(message.Message.Payload)
			fields := object{"seq": message.Seq, "message_id": message.Message.MessageId, "text": text}
			if edited := message.Message.GetEvent().GetEdited(); edited != nil {
				fields["edited"] = edited.MessageId
			}
			emitEvent(fields)
		}
	case "ack":
		receiving := find(r.Of)
		receiving.mu.Lock()
		message := receiving.received[r.Seq]
		delete(receiving.received, r.Seq)
		receiving.mu.Unlock()
		return object{}, message.Ack(ctx)
	case "watch":
		keys := &kvraftv1.KeyRange{Prefix: []byte(r.Prefix)}
		create := &kvraftv1.WatchCreate{Range: keys, StartRevision: r.StartRevision}
		for revision, err := range client.Watch(ctx, create) {
			if err != nil {
				return object{}, err
			}
			keys := []string{}
			for _, event := range revision.Events {
				keys = append(keys, string(event.Kv.Key))
			}
			emitEvent(object{"revision": revision.Number, "keys": keys})
		}
	case "hold":
		lease, err := client.Hold(ctx, ttl)
		if err != nil {
			return object{}, err
		}
		emitEvent(object{"lease_id": lease.ID})
		return object{}, releaseWhenDone(ctx, lease)
	case "lock":
		lock, err := client.Lock(ctx, r.Name, ttl)
		if err != nil {
			return object{}, err
		}
		emitEvent(object{"fencing_token": lock.FencingToken})
		return object{}, releaseWhenDone(ctx, lock.Lease)
	case "stop":
		stopped := find(r.Of)
		stopped.stop()
		<-stopped.ended
	case "converse":
		return r.converse(ctx)
	case "load":
		return r.load(ctx)
	}
	return object{}, nil
}

// releaseWhenDone releases a lease once it is lost or the command is stopped.
func releaseWhenDone(ctx context.Context, lease *kvraft.Lease) error {
	select {
	case <-lease.Done():
	case <-ctx.Done():
	}
	return lease.Release(context.WithoutCancel(ctx))
}

func find(id int) *running {
	found, _ := started.Load(id)
	return found.(*running)
}

func (r request) connect() (err error) {
	if client != nil {
		client.Close()
	}
	config := kvraft.Config{
		Endpoints: strings.Split(r.Endpoints, ","), Timeout: time.Duration(r.TimeoutS * float64(time.Second)),
	}
	if r.Token != "" {
		config.Token = func(context.Context) (string, error) { return r.Token, nil }
	}
	if r.TokenFile != "" {
		config.Token = kvraft.TokenFile(r.TokenFile)
	}
	if r.CAFile != "" {
		config.TLS = kvraft.TLSFiles(r.CAFile, r.CertFile, r.KeyFile)
	}
	endpoints = r.Endpoints
	client, err = kvraft.New(config)
	return err
}
