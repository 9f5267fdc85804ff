package main

import (
	"context"
	"encoding/base64"
	"encoding/xml"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	xmppStream = "<stream:stream to='localhost' version='1.0' xmlns='jabber:client' " +
		"xmlns:stream='http://etherx.jabber.org/streams'>"
	streamManagement = "xmlns='urn:xmpp:sm:3'"
)

// XmppDevice speaks XMPP over TCP. Stream management (XEP-0198) confirms a stanza after the server has stored it in the
// sender's archive (XEP-0313). A read receipt is a chat marker (XEP-0333), which is archived so that it lasts. Stanzas
// are not deduplicated, so none is retried.
type xmppDevice struct {
	*user
	address string

	mutex  sync.Mutex
	socket net.Conn
	// The numbers of stanzas that were sent and received.
	sent, received int
	// One for each of the last stanzas that were sent, closed by its confirmation.
	unconfirmed []chan struct{}
	// Whether the server waits for an acknowledgement.
	isAsked bool
}

// Element has the fields of all top-level elements that matter.
type element struct {
	XMLName   xml.Name
	Type      string `xml:"type,attr"`
	From      string `xml:"from,attr"`
	Handled   int    `xml:"h,attr"`
	Body      string `xml:"body"`
	Displayed *struct {
		ID uint64 `xml:"id,attr"`
	} `xml:"displayed"`
	// Its ID in the recipient's archive, which is a time.
	Archived struct {
		ID uint64 `xml:"id,attr"`
	} `xml:"stanza-id"`
}

func xmppDevices(endpoints []string) (func(*user) device, error) {
	sendAsText()
	return func(u *user) device { return &xmppDevice{user: u, address: endpoints[u.index%len(endpoints)]} }, nil
}

func (d *xmppDevice) receive() error {
	socket, err := net.Dial("tcp", d.address)
	if err != nil {
		return err
	}
	d.socket = socket
	decoder := xml.NewDecoder(socket)
	if err := d.logIn(decoder); err != nil {
		return err
	}
	go func() {
		if d.confirmed(context.Background(), "<presence/>") == nil {
			d.connected()
		}
	}()
	for {
		next, err := nextElement(decoder)
		if err == nil {
			err = d.handle(next)
		}
		if err != nil {
			return err
		}
	}
}

func (d *xmppDevice) logIn(decoder *xml.Decoder) error {
	credentials := base64.StdEncoding.EncodeToString([]byte("\x00" + d.id + "\x00" + d.token))
	for _, step := range [][2]string{
		{xmppStream, "features"},
		{"<auth xmlns='urn:ietf:params:xml:ns:xmpp-sasl' mechanism='PLAIN'>" + credentials + "</auth>", "success"},
		{xmppStream, "features"},
		{"<iq type='set' id='bind'><bind xmlns='urn:ietf:params:xml:ns:xmpp-bind'/></iq>", "iq"},
		{"<enable " + streamManagement + " resume='true'/>", "enabled"},
	} {
		d.write(step[0])
		if response, err := nextElement(decoder); err != nil {
			return err
		} else if response.XMLName.Local != step[1] {
			return fmt.Errorf("the login got <%s> instead of <%s>", response.XMLName.Local, step[1])
		}
	}
	return nil
}

func nextElement(decoder *xml.Decoder) (next element, err error) {
	for {
		token, err := decoder.Token()
		if err != nil {
			return next, err
		}
		if start, ok := token.(xml.StartElement); ok && start.Name.Local != "stream" {
			err := decoder.DecodeElement(&next, &start)
			if err == nil && (next.Type == "error" || start.Name.Local == "error") {
				err = fmt.Errorf("the server sent an error as <%s>", start.Name.Local)
			}
			return next, err
		}
	}
}

func (d *xmppDevice) handle(e element) error {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	switch e.XMLName.Local {
	case "a":
		for len(d.unconfirmed) > max(0, d.sent-e.Handled) {
			close(d.unconfirmed[0])
			d.unconfirmed = d.unconfirmed[1:]
		}
	case "r":
		// As with kvraft, the acknowledgement waits for a write that can carry it.
		d.isAsked = true
		time.AfterFunc(acknowledgeDelay, func() {
			d.mutex.Lock()
			defer d.mutex.Unlock()
			d.write("")
		})
	case "message":
		d.received++
		return d.process(e)
	default:
		d.received++
	}
	return nil
}

func (d *xmppDevice) process(e element) error {
	if e.Archived.ID == 0 {
		return errors.New("a message was not archived")
	}
	// XMPP keeps the order only for each sender.
	sender, _, _ := strings.Cut(e.From, "@")
	if e.Displayed != nil {
		d.deliver(delivery{queue: sender, seq: e.Archived.ID, sender: sender, position: e.Displayed.ID, isReceipt: true})
	} else {
		d.deliver(publication(sender, e.Archived.ID, sender, fromText(e.Body)))
	}
	return nil
}

// Write adds any waiting acknowledgement. The caller holds the mutex. The next read reports a failure.
func (d *xmppDevice) write(text string) {
	if d.isAsked {
		text, d.isAsked = "<a "+streamManagement+" h='"+strconv.Itoa(d.received)+"'/>"+text, false
	}
	if text != "" {
		_, _ = d.socket.Write([]byte(text))
	}
}

// Confirmed sends a stanza, and waits for its confirmation.
func (d *xmppDevice) confirmed(ctx context.Context, stanza string) error {
	done := make(chan struct{})
	d.mutex.Lock()
	d.sent, d.unconfirmed = d.sent+1, append(d.unconfirmed, done)
	d.write(stanza + "<r " + streamManagement + "/>")
	d.mutex.Unlock()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (d *xmppDevice) send(ctx context.Context, m *message) error {
	const stanza = "<message type='chat' to='%s@localhost' id='%d'><body>%s</body></message>"
	return d.confirmed(ctx, fmt.Sprintf(stanza, m.recipients[0].id, m.number, asText(m.payload)))
}

func (d *xmppDevice) markRead(ctx context.Context, read delivery) error {
	const stanza = "<message type='chat' to='%s@localhost'><displayed xmlns='urn:xmpp:chat-markers:0' id='%d'/>" +
		"<store xmlns='urn:xmpp:hints'/></message>"
	return d.confirmed(ctx, fmt.Sprintf(stanza, read.sender, read.position))
}

func (d *xmppDevice) join(context.Context, string, []*user) error {
	return errors.New("groups are not implemented")
}
